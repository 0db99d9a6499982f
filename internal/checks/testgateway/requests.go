package testgateway

import (
	"encoding/json"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/meshnode/meshnode/rpc"
)

// Response is an HTTP response with its body read.
type Response struct {
	*http.Response
	Text string
}

// Send makes a request. headers alternates names and values.
func (l *Harness) Send(method, url, body string, headers ...string) Response {
	l.T.Helper()
	r, err := http.NewRequestWithContext(l.T.Context(), method, url, strings.NewReader(body))
	if err != nil {
		l.T.Fatal(err)
	}
	for i := 0; i+1 < len(headers); i += 2 {
		if headers[i] == "Host" {
			r.Host = headers[i+1]
		}
		r.Header.Add(headers[i], headers[i+1])
	}
	resp, err := l.Client.Do(r)
	if err != nil {
		l.T.Fatal(err)
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		l.T.Fatal(err)
	}
	return Response{resp, string(text)}
}

// Decoded unmarshals the JSON body of a response.
func Decoded[T any](t *testing.T, a Response) (v T) {
	t.Helper()
	if err := json.Unmarshal([]byte(a.Text), &v); err != nil {
		t.Fatalf("status %d, %v: %s", a.StatusCode, err, a.Text)
	}
	return v
}

// Expect makes a request such as "GET /path" at the first gateway, and checks the status and a part of the body.
func (l *Harness) Expect(request string, status int, want string) Response {
	l.T.Helper()
	method, path, _ := strings.Cut(request, " ")
	a := l.Send(method, l.URLs[0]+path, "")
	if a.StatusCode != status || !strings.Contains(a.Text, want) {
		l.T.Errorf("%.100s: %d %s; want %d %s", request, a.StatusCode, a.Text, status, want)
	}
	return a
}

// WantStatus makes a request without a body, and checks the status.
func (l *Harness) WantStatus(status int, method, url string, headers ...string) Response {
	l.T.Helper()
	a := l.Send(method, url, "", headers...)
	if a.StatusCode != status {
		l.T.Errorf("%s %s with %.40q: %d %.200s; want %d", method, url, headers, a.StatusCode, a.Text, status)
	}
	return a
}

// GetAs makes a GET, and does not read the body.
func (l *Harness) GetAs(role rpc.Role, url string) (*http.Response, error) {
	r, _ := http.NewRequestWithContext(l.T.Context(), "GET", url, nil)
	r.Header.Set("Authorization", "Bearer "+SecretOf(role))
	return l.Client.Do(r)
}

// OpenAll opens a stream until the gateway refuses, and returns how many are open.
func (l *Harness) OpenAll(t *testing.T, path string, headers ...string) (n int) {
	for ; ; n++ {
		r, _ := http.NewRequestWithContext(t.Context(), "GET", l.URLs[0]+path, nil)
		if len(headers) > 0 {
			r.Header.Set(headers[0], headers[1])
		}
		resp, err := l.Client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		if t.Cleanup(func() { _ = resp.Body.Close() }); resp.StatusCode != http.StatusOK {
			return n
		}
	}
}
