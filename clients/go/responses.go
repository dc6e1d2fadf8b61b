package queen

import (
	"bytes"
	"net/http"
	"sync"

	gojson "github.com/goccy/go-json"
)

// pooledBufferMax keeps a rare large response from holding its memory.
const pooledBufferMax = 256 << 10

var responseBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// borrowBuffer returns an empty buffer. Nothing may refer to its bytes after returnBuffer.
func borrowBuffer() *bytes.Buffer { return responseBuffers.Get().(*bytes.Buffer) }

func returnBuffer(buffer *bytes.Buffer) {
	if buffer.Cap() <= pooledBufferMax {
		buffer.Reset()
		responseBuffers.Put(buffer)
	}
}

// readBody allocates at most once for a body whose length is known.
func readBody(response *http.Response, buffer *bytes.Buffer) error {
	// The length is only a hint: a response to HEAD has no body, and a faulty proxy can claim any.
	size := min(max(response.ContentLength, 0), requestBytesMax) + bytes.MinRead
	if int64(buffer.Cap()) < size {
		*buffer = *bytes.NewBuffer(make([]byte, 0, size))
	}
	_, err := buffer.ReadFrom(response.Body)
	return err
}

// decodeResponse is a faster json.Unmarshal for the library's own types. It copies what it keeps.
// A value of the application stays a json.RawMessage, which [Client.unmarshal] decodes with encoding/json.
//
// Requests do not use go-json, because its encoder needs a large stack in each goroutine that calls it.
func decodeResponse(text []byte, response any) error { return gojson.Unmarshal(text, response) }

// into returns an accept function that parses a body into response, which isComplete then checks.
func into[T any](response *T, isComplete func() bool) func([]byte) bool {
	return func(text []byte) bool {
		*response = *new(T)
		return decodeResponse(text, response) == nil && isComplete()
	}
}
