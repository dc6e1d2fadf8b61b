package queen

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"strings"
	"unicode"
)

// FromEnv returns a client of the comma-separated URLs in QUEEN_URL, with the token in QUEEN_TOKEN
// and the certificate authorities in QUEEN_CA_FILE. All three are optional. Options.Token replaces
// the second, and Options.TLS.RootCAs or Options.Transport the third.
func FromEnv(options Options) (*Client, error) {
	const defaultURL = "http://127.0.0.1:6632"
	urls := strings.Split(cmp.Or(variable("QUEEN_URL"), defaultURL), ",")
	isSecure := false
	for i := range urls {
		urls[i] = strings.TrimSpace(urls[i])
		if !isNodeURL(urls[i]) {
			return nil, invalid("QUEEN_URL must be URLs such as %s, separated by commas", defaultURL)
		}
		isSecure = isSecure || strings.HasPrefix(strings.ToLower(urls[i]), "https:")
	}
	if token := variable("QUEEN_TOKEN"); token != "" && options.Token == nil {
		if strings.ContainsFunc(token, unicode.IsControl) {
			return nil, invalid("QUEEN_TOKEN contains invalid characters")
		}
		options.Token = func(context.Context) (string, error) { return token, nil }
	}
	path := variable("QUEEN_CA_FILE")
	if path == "" || !isSecure || options.Transport != nil || (options.TLS != nil && options.TLS.RootCAs != nil) {
		return New(urls, options)
	}
	pem, err := os.ReadFile(path)
	if err != nil {
		return nil, invalid("cannot use QUEEN_CA_FILE: %v", err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(bytes.TrimPrefix(pem, []byte("\ufeff"))) {
		return nil, invalid("cannot use QUEEN_CA_FILE: %s has no PEM certificate", path)
	}
	options.TLS = cmp.Or(options.TLS.Clone(), &tls.Config{})
	options.TLS.RootCAs = roots
	return New(urls, options)
}

// variable returns a value without the white space and quotes that an environment file can leave.
func variable(name string) string {
	text := strings.TrimSpace(os.Getenv(name))
	if last := len(text) - 1; last > 0 && text[0] == text[last] && (text[0] == '"' || text[0] == '\'') {
		return strings.TrimSpace(text[1:last])
	}
	return text
}
