package queen

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
)

// kindsMin is the raft.kinds of release 0.7.0.
const kindsMin = 13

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

// checkVersion refuses a node that is older than 0.7.0, which would ignore some fields.
func (t *transport) checkVersion(ctx context.Context, index int, check versionCheck, token *token) *Error {
	response, text, err := t.exchange(ctx, index, request{method: http.MethodGet, path: "/health"}, token)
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
		const text = "%s runs release %s (cluster version %d): upgrade the broker to 0.7.0 or later"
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
