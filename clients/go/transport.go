package queen

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	pauseMin    = 50 * time.Millisecond
	pauseMax    = 5 * time.Second
	warningsMax = 256
	// lastAttempt is the timeout of an attempt just before the deadline. With less, a healthy node would seem to fail.
	lastAttempt = time.Second
	// A larger body waits for 100 Continue. A node closes the connection of one that it refuses,
	// and a client that is still writing can miss the response (rule R9).
	continueAboveBytes = 1 << 20
	// A proxy may never send 100 Continue.
	continueTimeout = time.Second
	// permitsMax is far below the usual limit of 1,024 file descriptors.
	permitsMax = 128
	// forever stands for no deadline.
	forever = 100 * 365 * 24 * time.Hour
)

// transport sends a request until a node carries it out (rules R1 to R12).
type transport struct {
	Options
	urls     []string
	nodes    []*node
	consumer string
	tokens   tokens
	// alive ends when the client is closed.
	alive         context.Context
	end           context.CancelFunc
	ownsTransport bool
	// failures counts how often a failure has moved the client since its last success.
	failures atomic.Int64
	// permits has an element for each running attempt that needs one.
	permits chan struct{}

	mu      sync.Mutex
	current int
	// openAt has the end of each URL's Retry-After.
	openAt    []time.Time
	searchAt  time.Time
	probeAt   time.Time
	isProbing bool
	warnings  []string
}

type request struct {
	// method is POST if it is empty.
	method, path string
	body         []byte
	pollID       string
	// wait is the length of a long poll.
	wait time.Duration
	// popKey returns the key of the running attempt. It is set for a worker's pop, which may share
	// unordered partitions (rules W23 and W24).
	popKey func() string
	// hasPops is set instead if the pops and their keys are in the body.
	hasPops bool
	// separatesJobs lets the pops take several jobs of a line (rule W34).
	separatesJobs bool
	// takesSpares and mayWait are headers of such a pop (rules W27 and W28).
	takesSpares, mayWait bool
	// checksGroup refuses to create a group that looks misspelt (rule W29).
	checksGroup bool
	// wantsItemErrors asks for the status 200 even if a cap refuses an item (rule P10).
	wantsItemErrors bool
	// isMinimal asks for a response without a document.
	isMinimal bool
	// isAside means that a timeout does not move the client.
	isAside bool
	check   versionCheck
	// accept parses the body of a 2xx response, and reports whether it is the broker's.
	// It must copy what it keeps, because the buffer is reused.
	accept func([]byte) bool
	// These replace the client's limits.
	deadline          time.Time
	timeout, pauseMax time.Duration
	// isUnsafe ends the call at the first attempt that may have taken effect, and isOnce at the first attempt.
	isUnsafe, isOnce bool
	yields           yielding
	// needsPermit is for a call that each running job can make: only so many such attempts run at once.
	needsPermit bool
	// stop ends the repetitions, but lets a running attempt finish.
	stop context.Context
	// begin is called before each attempt, and can withdraw the request. failed is called after each that fails.
	begin  func() bool
	failed func(*Error)
	// These are called when an attempt has its token and has passed the check of the version.
	// confirm can still withdraw the request, and onSend returns the context of the exchange.
	confirm func() bool
	onSend  func(context.Context) context.Context
	// shared is set if the request runs for callers whose contexts it does not have.
	shared *sharedAttempt
	// moved counts the bytes of the running attempt, in a client with several URLs.
	moved *transfer
}

// A sharedAttempt lets a caller's deadline start a probe of a shared request's node (rule R3).
type sharedAttempt struct{ probe atomic.Pointer[func()] }

// callerLeft takes the error of a caller's context.
func (s *sharedAttempt) callerLeft(cause error) {
	if probe := s.probe.Load(); probe != nil && errors.Is(cause, context.DeadlineExceeded) {
		(*probe)()
	}
}

type reply struct {
	// sentAt is when the successful attempt began.
	sentAt time.Time
	// isRepeated tells whether an earlier attempt may have taken effect too.
	isRepeated bool
	// isPaused comes with the error of a call that has yielded.
	isPaused bool
}

func isNodeURL(text string) bool {
	parsed, err := url.Parse(text)
	return err == nil && parsed.Host != "" && parsed.User == nil && !strings.ContainsAny(text, "?#") &&
		(parsed.Scheme == "http" || parsed.Scheme == "https")
}

func newTransport(urls []string, options Options) (*transport, error) {
	if len(urls) == 0 {
		return nil, invalid("at least one URL is required")
	}
	t := &transport{Options: options, openAt: make([]time.Time, len(urls)), consumer: consumerName(), permits: make(chan struct{}, permitsMax)}
	for _, text := range urls {
		if !isNodeURL(text) {
			return nil, invalid("each URL must be like http://localhost:6632, without credentials or a query")
		}
		t.urls = append(t.urls, strings.TrimRight(text, "/"))
		t.nodes = append(t.nodes, &node{attempts: map[*time.Timer]context.CancelCauseFunc{}})
	}
	if t.ownsTransport = t.Transport == nil; t.ownsTransport {
		t.Transport = &http.Transport{
			Proxy:                 http.ProxyFromEnvironment,
			DialContext:           (&net.Dialer{Timeout: options.Timeout}).DialContext,
			TLSClientConfig:       options.TLS.Clone(),
			ExpectContinueTimeout: continueTimeout,
			TLSHandshakeTimeout:   options.Timeout,
			MaxIdleConnsPerHost:   256,
			// A request that does not fit takes further system calls, and a temporary buffer.
			WriteBufferSize: 32 << 10,
			// A firewall or a load balancer can drop an idle connection without telling either side.
			IdleConnTimeout: 5 * time.Second,
		}
	}
	t.tokens = tokens{callback: options.Token, turn: make(chan struct{}, 1)}
	t.alive, t.end = context.WithCancel(context.Background())
	return t, nil
}

func consumerName() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	printable := func(letter rune) rune {
		if letter < '!' || letter > '~' {
			return '_'
		}
		return letter
	}
	name := fmt.Sprintf("%.112s:%d", strings.Map(printable, host), os.Getpid())
	if host == "localhost" || os.Getpid() < 100 {
		name += ":" + instance
	}
	return name
}

// instance distinguishes containers that have the same host name and process ID.
var instance = fmt.Sprintf("%06x", rand.N(1<<24))

func (t *transport) close() {
	t.end()
	if t.ownsTransport {
		t.Transport.(*http.Transport).CloseIdleConnections()
	}
}

// post sends a request that is safe to repeat.
func (t *transport) post(ctx context.Context, path string, body, response any, isComplete func() bool) error {
	encoded, err := encode(body)
	if err != nil {
		return err
	}
	accept := func(text []byte) bool { return decodeResponse(text, response) == nil && isComplete() }
	_, err = t.send(ctx, request{path: path, body: encoded, accept: accept})
	return err
}

// send is call with a plain error.
func (t *transport) send(ctx context.Context, r request) (reply, error) {
	sent, err := t.call(ctx, r)
	if err != nil {
		return sent, err
	}
	return sent, nil
}

// call repeats the request after transient failures.
func (t *transport) call(ctx context.Context, r request) (reply, *Error) {
	deadline, stop := r.deadline, cmp.Or(r.stop, ctx)
	if deadline.IsZero() {
		deadline = time.Now().Add(t.Deadline)
	}
	if own, ok := ctx.Deadline(); ok && own.Before(deadline) {
		deadline = own
	}
	last, isUncertain := notSent(), false
	pauses, resumeAt := backoff{longest: cmp.Or(r.pauseMax, pauseMax)}, time.Time{}
	var way detour
	yields := r.yields == yieldAlways
	for stop.Err() == nil && ctx.Err() == nil && time.Now().Before(deadline) {
		if t.alive.Err() != nil {
			last = newError(ErrClosed, "the client is closed")
			break
		}
		index, openAt := t.choose(&way)
		if wait := max(time.Until(openAt), time.Until(resumeAt)); wait > 0 {
			// In steps, because another call can select another URL meanwhile.
			sleep(stop, min(wait, time.Until(deadline), 250*time.Millisecond))
			continue
		}
		if r.needsPermit && !t.takePermit(stop, deadline, index, &way) {
			continue
		}
		if r.begin != nil && !r.begin() {
			t.returnPermit(r)
			break
		}
		// A node that hangs leaves time for the others.
		share := max(time.Until(deadline)/time.Duration(max(len(t.urls)-pauses.failures, 1)), lastAttempt/time.Duration(len(t.urls)))
		share = max(share, min(time.Until(deadline), lastAttempt))
		sentAt, timeout := time.Now(), cmp.Or(r.timeout, t.Timeout)
		var ending error
		last, ending = t.timedAttempt(ctx, index, r, min(timeout, share))
		if t.returnPermit(r); last == nil {
			t.failures.Store(0)
			return reply{sentAt: sentAt, isRepeated: isUncertain}, nil
		}
		isUncertain = isUncertain || last.MayHaveTakenEffect
		if r.failed != nil {
			r.failed(last)
		}
		if last.kind != ErrUnavailable || errors.Is(ctx.Err(), context.Canceled) {
			break
		}
		switch {
		case ending == errNodeLeft:
			way.steps = 0
		case last.Status == http.StatusTooManyRequests:
		case ending != nil && (share < timeout || ctx.Err() != nil || r.isAside):
			// The node may be healthy, so one call's lack of time must not move the others.
			t.startProbe(index)
			way.steps++
		case index != way.from:
			way.steps++
		default:
			t.moveOn(index)
		}
		if r.isOnce || (r.isUnsafe && isUncertain) {
			break
		}
		if ending == errNodeLeft {
			continue
		}
		isThrottled := last.Status == http.StatusTooManyRequests
		yields = yields || (r.yields == yieldAfterError && last.Status != 0 && !isThrottled)
		pause := pauses.next(last, len(t.urls))
		if pause > 0 && yields && !isThrottled {
			last.MayHaveTakenEffect = isUncertain
			return reply{isPaused: true}, last
		}
		resumeAt = time.Now().Add(pause)
	}
	if own, ok := ctx.Deadline(); ok && last.kind == ErrUnavailable && !time.Now().Before(own) {
		<-ctx.Done()
	}
	last.addEnd(ctx)
	last.MayHaveTakenEffect = isUncertain
	return reply{}, last
}

// takePermit reports whether the call has a permit for an attempt at this URL.
func (t *transport) takePermit(ctx context.Context, deadline time.Time, index int, way *detour) bool {
	timer := time.NewTimer(time.Until(deadline))
	defer timer.Stop()
	select {
	case t.permits <- struct{}{}:
	case <-timer.C:
		return false
	case <-ctx.Done():
		return false
	}
	// While the call waited, the client may have moved, or been asked to pause.
	if chosen, openAt := t.choose(way); chosen != index || time.Now().Before(openAt) {
		<-t.permits
		return false
	}
	return true
}

func (t *transport) returnPermit(r request) {
	if r.needsPermit {
		<-t.permits
	}
}

// errWithdrawn is the kind of error of a request whose confirm has returned false.
var errWithdrawn = errors.New("withdrawn")

func notSent() *Error { return newError(ErrUnavailable, "the call ended before its request was sent") }

// addEnd adds the error of a context that has ended the repetitions after a transient failure.
func (e *Error) addEnd(ctx context.Context) {
	if e.kind == ErrUnavailable && ctx.Err() != nil {
		if !errors.Is(e.cause, ctx.Err()) {
			e.text += ": " + ctx.Err().Error()
		}
		e.cause = errors.Join(ctx.Err(), e.cause)
	}
}

// A detour takes one call some URLs further, for as long as the client stays at from.
type detour struct{ from, steps int }

func (t *transport) choose(way *detour) (int, time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if way.from != t.current {
		*way = detour{from: t.current}
	}
	index := way.from
	for range way.steps {
		index = (index + 1) % len(t.urls)
		for index != way.from && t.nodes[index].contact.isAvoided() {
			index = (index + 1) % len(t.urls)
		}
	}
	return index, t.openAt[index]
}

// moveOn selects the next URL that is open soonest. Requests that fail together move on by one URL, not by one each.
func (t *transport) moveOn(from int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.current != from {
		return
	}
	wait := func(index int) time.Duration { return max(time.Until(t.openAt[index]), 0) }
	var all, usable []int
	for step := 1; step <= len(t.urls); step++ {
		index := (from + step) % len(t.urls)
		if all = append(all, index); !t.nodes[index].contact.isAvoided() {
			usable = append(usable, index)
		}
	}
	if t.failures.Add(1) >= int64(len(usable)) {
		usable = all
	}
	t.current = slices.MinFunc(usable, func(a, b int) int { return cmp.Compare(wait(a), wait(b)) })
}

// timedAttempt also returns what has ended an attempt early: errNodeLeft, or a context's error.
func (t *transport) timedAttempt(ctx context.Context, index int, r request, timeout time.Duration) (_ *Error, ending error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if len(t.urls) > 1 {
		var end func()
		r.moved = &transfer{}
		ctx, end = t.watch(ctx, index, r.wait, r.moved)
		defer end()
		if r.shared != nil {
			probe := func() { t.startProbe(index) }
			r.shared.probe.Store(&probe)
			defer r.shared.probe.Store(nil)
		}
	}
	err := t.attempt(ctx, index, r)
	return err, context.Cause(ctx)
}

// attempt sends a request to one URL: once, or again with a new token.
func (t *transport) attempt(ctx context.Context, index int, r request) *Error {
	for stale := t.tokens.fetched.Load(); ; {
		token, err := t.tokens.get(ctx)
		if err != nil {
			return err
		}
		if err = t.checkedExchange(ctx, index, r, token); err == nil {
			return nil
		}
		if token != nil && err.Status == http.StatusUnauthorized {
			t.tokens.current.CompareAndSwap(token, nil)
			if err.kind == ErrUnauthorized && token.number <= stale {
				continue
			}
		}
		return err
	}
}

// checkedExchange checks the node's version if necessary, sends the request, and reads the response.
func (t *transport) checkedExchange(ctx context.Context, index int, r request, token *token) *Error {
	node := t.nodes[index]
	isUnchecked := node.needsCheck(r)
	if isUnchecked {
		if err := t.checkVersion(ctx, index, r.check, token); err != nil {
			return err
		}
	}
	if r.confirm != nil && !r.confirm() {
		return newError(errWithdrawn, "the request was withdrawn")
	}
	if r.onSend != nil {
		ctx = r.onSend(ctx)
	}
	buffer := borrowBuffer()
	defer returnBuffer(buffer)
	response, text, err := t.exchange(ctx, index, r, token, buffer)
	if err != nil {
		return err
	}
	t.note(index, response)
	if response.StatusCode/100 == 2 && r.accept(text) {
		node.served(r.path, response.Header["Queen-Forwarded"] != nil)
		if isUnchecked && !node.isSupported.Load() {
			node.hidesVersion.Store(true)
		}
		return nil
	}
	err = refusal(t.urls[index], response.StatusCode, text)
	// One queue can cause this response, so it must not close the URL for the others (rule R14).
	isOwn := r.yields != yieldNever && err.Status == http.StatusServiceUnavailable && err.Code == "retry"
	if wait := retryAfter(response.Header.Get("Retry-After")); wait > 0 && err.kind == ErrUnavailable && !isOwn {
		t.mu.Lock()
		t.openAt[index] = time.Now().Add(wait)
		t.mu.Unlock()
	}
	return err
}

// exchange reads the body of the response into an empty buffer.
func (t *transport) exchange(ctx context.Context, index int, r request, token *token, buffer *bytes.Buffer) (*http.Response, []byte, *Error) {
	call, err := http.NewRequestWithContext(ctx, cmp.Or(r.method, http.MethodPost), t.urls[index]+r.path, bytes.NewReader(r.body))
	if err != nil {
		return nil, nil, invalid("cannot send the request: %v", err)
	}
	call.Header = http.Header{
		// Without it, a proxy may choose any encoding.
		"Accept-Encoding":  {"identity"},
		"Content-Type":     {"application/json"},
		"User-Agent":       {"queen-client-go"},
		"X-Queen-Consumer": {t.consumer},
	}
	if r.wantsItemErrors {
		call.Header["Queen-Item-Errors"] = []string{"true"}
	}
	if len(r.body) > continueAboveBytes {
		call.Header["Expect"] = []string{"100-continue"}
	}
	if r.pollID != "" {
		call.Header["Queen-Poll-Id"] = []string{r.pollID}
	}
	if r.pollID != "" && (t.ownsTransport || call.URL.Scheme == "http") {
		// net/http repeats a GET whose connection breaks, unless it cannot rewind the body. The key
		// would then have two pops. HTTP/1 omits the empty body, which HTTP/2 would announce.
		call.Body, call.GetBody = io.NopCloser(strings.NewReader("")), nil
	}
	if r.popKey != nil {
		call.Header["Queen-Pop-Key"] = []string{r.popKey()}
	}
	if r.popKey != nil || r.hasPops {
		call.Header["X-Queen-Unordered"] = []string{"true"}
	}
	if r.separatesJobs {
		call.Header["Queen-Separate-Jobs"] = []string{"true"}
	}
	if r.takesSpares {
		call.Header["Queen-Spare-Leases"] = []string{"true"}
	}
	if r.checksGroup {
		call.Header["Queen-Check-Group"] = []string{"true"}
	}
	if r.isMinimal {
		call.Header["Prefer"] = []string{"return=minimal"}
	}
	if r.mayWait {
		call.Header["Queen-Ack-May-Wait"] = []string{"true"}
	}
	if token != nil {
		call.Header["Authorization"] = []string{"Bearer " + token.text}
	}
	if r.moved != nil && len(r.body) > countedBytesMin {
		call.Body = countedBody{call.Body, r.moved}
	}
	response, err := t.Transport.RoundTrip(call)
	if err == nil {
		defer response.Body.Close()
		if r.moved != nil {
			response.Body = countedBody{response.Body, r.moved}
		}
		if err = readBody(response, buffer); err == nil {
			t.nodes[index].contact.hear()
			return response, buffer.Bytes(), nil
		}
	}
	failure := newError(ErrUnavailable, "no response from %s: %v", t.urls[index], err)
	if ctx.Err() == nil {
		// The timeout of an attempt must not pass for the end of the caller's context.
		failure.cause = err
	}
	var network *net.OpError
	failure.MayHaveTakenEffect = !errors.As(err, &network) || network.Op != "dial"
	return nil, nil, failure
}

// note acts on the headers of a response.
func (t *transport) note(index int, response *http.Response) {
	if len(t.urls) > 1 && response.Header["Queen-Forwarded"] != nil {
		t.lookForLeader(index)
	}
	for _, warning := range response.Header["Queen-Warning"] {
		t.mu.Lock()
		isNew := !slices.Contains(t.warnings, warning)
		if isNew {
			t.warnings = append(t.warnings[max(len(t.warnings)+1-warningsMax, 0):], warning)
		}
		t.mu.Unlock()
		if isNew {
			t.Logger.Warn("queen: the broker warns", "warning", warning)
		}
	}
}

// retryAfter parses a header that has seconds or a date.
func retryAfter(header string) time.Duration {
	if seconds, err := strconv.ParseUint(header, 10, 31); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if date, err := http.ParseTime(header); err == nil {
		return time.Until(date)
	}
	return 0
}

// backoff pauses each time that all URLs have failed.
type backoff struct {
	longest, pause time.Duration
	failures       int
}

func (b *backoff) next(err *Error, urls int) time.Duration {
	if err.Status != http.StatusTooManyRequests {
		if b.failures++; b.failures%urls != 0 {
			return 0
		}
	}
	return b.longer()
}

// longer returns the next pause.
func (b *backoff) longer() time.Duration {
	b.pause = max(min(2*b.pause, b.longest), pauseMin)
	return b.pause - rand.N(b.pause/2)
}

// sleep reports whether the time has passed before ctx ended.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
