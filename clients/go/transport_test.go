package queen_test

import (
	"crypto/tls"
	"crypto/x509"
	"io"
	"math"
	"net"
	"net/http"
	"net/http/httptest"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	queen "queen.invalid/queen.git/clients/go"
)

type fixedResponse struct {
	body   string
	length int64
}

func (f fixedResponse) RoundTrip(*http.Request) (*http.Response, error) {
	body := io.NopCloser(strings.NewReader(f.body))
	return &http.Response{StatusCode: http.StatusOK, ContentLength: f.length, Body: body}, nil
}

// It is not parallel, because it counts the allocations of the process.
func TestAResponseIsReadIntoOneBuffer(t *testing.T) {
	body := `"` + strings.Repeat("a", 900_000) + `"`
	size := int64(len(body))
	for _, length := range []int64{size, -1, 0, math.MaxInt64} {
		client, err := queen.New([]string{url}, queen.Options{Transport: fixedResponse{body, length}})
		ok(t, err)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		// A part of the body would not be valid JSON.
		ok(t, client.Do(t.Context(), http.MethodGet, "/health", nil, nil))
		runtime.ReadMemStats(&after)
		if used := int64(after.TotalAlloc - before.TotalAlloc); length == size && used > size*3/2 {
			t.Errorf("allocated %d bytes for a response of %d", used, size)
		}
		ok(t, client.Close(t.Context()))
	}
}

func TestAPrivateCAKeepsConnections(t *testing.T) {
	const callers = 16
	var arrived, ended sync.WaitGroup
	var connections atomic.Int64
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		arrived.Done()
		arrived.Wait()
	}))
	server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			connections.Add(1)
		}
	}
	server.StartTLS()
	defer server.Close()
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	client, err := queen.New([]string{server.URL}, queen.Options{TLS: &tls.Config{RootCAs: roots}, Timeout: time.Minute})
	ok(t, err)
	for range 5 {
		arrived.Add(callers)
		ended.Add(callers)
		for range callers {
			go func() {
				defer ended.Done()
				ok(t, client.Do(t.Context(), http.MethodGet, "/health", nil, nil))
			}()
		}
		ended.Wait()
	}
	if count := connections.Load(); count > 2*callers {
		t.Errorf("%d callers made %d handshakes", callers, count)
	}
	ok(t, client.Close(t.Context()))
}
