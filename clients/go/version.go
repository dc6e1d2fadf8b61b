package queen

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"sync/atomic"
	"time"
)

// kindsMin is the raft.kinds of release 0.9.0.
const kindsMin = 15

// kindsVersion is the cluster version in which the broker enqueues and reads the jobs of a kind.
const kindsVersion = 15

// clusterVersion is the highest version that the cluster has shown. A cluster never returns to a lower one.
type clusterVersion struct {
	known atomic.Int64
	// turn is held during a request. The callers that wait for it use its response.
	turn chan struct{}
}

// requireVersion refuses a cluster that would ignore a field of the feature. The job of a unit test has no cluster.
func (c *Client) requireVersion(ctx context.Context, version int64, feature string) error {
	if c.transport == nil || c.version.known.Load() >= version {
		return nil
	}
	// The wait for the turn counts, so that an outage does not add up the callers' deadlines.
	deadline := time.Now().Add(c.options.Deadline)
	select {
	case c.version.turn <- struct{}{}:
		defer func() { <-c.version.turn }()
	case <-ctx.Done():
		err := notSent()
		err.addEnd(ctx)
		return err
	}
	if c.version.known.Load() >= version {
		return nil
	}
	var body struct {
		Raft *struct{ ClusterVersion int64 }
	}
	call := request{method: http.MethodGet, path: "/health", accept: into(&body, func() bool { return body.Raft != nil }), deadline: deadline}
	if _, err := c.transport.call(ctx, call); err != nil {
		// Whatever became of this request, the caller's own has not been sent.
		err.MayHaveTakenEffect = false
		return err
	}
	shown := body.Raft.ClusterVersion
	if c.version.known.Store(max(shown, c.version.known.Load())); shown < version {
		return invalid("%s needs cluster version %d, but the cluster has %d: upgrade every node", feature, version, shown).withCode("cluster_version")
	}
	return nil
}

// versionCheck is what a request needs to know about its node (rule R12).
type versionCheck int

const (
	// checkLenient passes also if /health shows no version, as behind some proxies.
	checkLenient versionCheck = iota
	// checkStrict is for a request with which an old node would do harm.
	checkStrict
	checkNone
)

// needsCheck reports whether the node has yet to pass the request's check.
func (n *node) needsCheck(r request) bool {
	isPassed := n.isSupported.Load() || (r.check == checkLenient && n.hidesVersion.Load())
	return !isPassed && r.check != checkNone && r.path != "/health"
}

// checkVersion refuses a node that is older than 0.9.0, which would ignore some fields.
func (t *transport) checkVersion(ctx context.Context, index int, check versionCheck, token *token) *Error {
	response, text, err := t.exchange(ctx, index, request{method: http.MethodGet, path: "/health"}, token, new(bytes.Buffer))
	if err != nil {
		// A proxy can refuse a path by closing the connection.
		if err.MayHaveTakenEffect && ctx.Err() == nil && check == checkLenient {
			return nil
		}
		err.MayHaveTakenEffect = false
		return err
	}
	var body struct {
		Version string
		Raft    struct{ Kinds *int }
	}
	hasVersion := json.Unmarshal(text, &body) == nil && body.Raft.Kinds != nil
	switch url := t.urls[index]; {
	case hasVersion && *body.Raft.Kinds < kindsMin:
		const text = "%s runs release %s (cluster version %d): upgrade the broker to 0.9.0 or later"
		return invalid(text, url, cmp.Or(body.Version, "unknown"), *body.Raft.Kinds).withCode("cluster_version")
	case hasVersion:
		t.nodes[index].isSupported.Store(true)
	case check == checkStrict && response.StatusCode == http.StatusUnauthorized:
		err = refusal(url, response.StatusCode, text)
		err.MayHaveTakenEffect = false
	case check == checkStrict:
		err = newError(ErrUnavailable, "this call needs the broker's version, but %s/health (%d) shows none", url, response.StatusCode)
	}
	return err
}
