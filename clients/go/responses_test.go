package queen

import (
	"bytes"
	"encoding/json"
	"reflect"
	"testing"
)

// The payloads and headers of a pop must be what encoding/json gives, also after the buffer has been reused.
func FuzzAPopIsDecodedAsByTheStandardLibrary(f *testing.F) {
	for _, payload := range []string{
		`null`, `""`, `1e400`, `-0.10`, `9007199254740993`, `{"a":1,"a":2}`, `[ 1 ,{"data": "}"} ]`,
		`"<é\u00e9\ud83d\ude00\ud800\u0000\"\\"`, "\"\xff\"", `{"a":`, `01`, `"\x"`,
	} {
		f.Add([]byte(`{"result":[{"success":true,"error":null,"leaseReleased":true}],"next":{"leaseId":"l","messages":[{` +
			`"id":"m","transactionId":"t\n","partition":"é/spread-1","partitionId":"7","offset":18446744073709551615,` +
			`"deliveryAttempt":2,"createdAt":"2026-01-31T10:00:00.123456Z","headers":{"kind":"k","K\u0069nd":"\ud800"},` +
			`"failure":{"kind":"k","deadLetterId":"d"},"unordered":true,"unknown":[{}],"data":` + payload + `}]}}`))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var expected, decoded writeAndPop[[]ackResult]
		expectedErr := json.Unmarshal(text, &expected)
		buffer := bytes.Clone(text)
		err := decodeResponse(buffer, &decoded)
		clear(buffer)
		// go-json has a buffer too, which its next call reuses.
		if err := decodeResponse(bytes.Repeat([]byte("1"), len(text)+1), new(json.RawMessage)); err != nil {
			t.Fatal(err)
		}
		if (err == nil) != (expectedErr == nil) {
			t.Fatalf("the error is %v, but that of encoding/json is %v", err, expectedErr)
		}
		if err == nil && !reflect.DeepEqual(decoded, expected) {
			t.Errorf("the response is %s, but encoding/json gives %s", mustEncode(decoded), mustEncode(expected))
		}
	})
}
