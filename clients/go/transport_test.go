package queen_test

import (
	"io"
	"math"
	"net/http"
	"runtime"
	"strings"
	"testing"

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
		ok(t, client.Do(t.Context(), http.MethodPost, "/", nil, nil))
		runtime.ReadMemStats(&after)
		if used := int64(after.TotalAlloc - before.TotalAlloc); length == size && used > size*3/2 {
			t.Errorf("allocated %d bytes for a response of %d", used, size)
		}
		ok(t, client.Close(t.Context()))
	}
}
