//go:build process && linux

package samples

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
)

// An operation is an endpoint in the OpenAPI document.
type operation struct{ Parameters []parameter }

type parameter struct{ Name, In string }

// ServeHTTP rejects the query parameters that the endpoint does not have.
func (o operation) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name := range r.URL.Query() {
		if !slices.Contains(o.Parameters, parameter{name, "query"}) {
			http.Error(w, "unknown parameter "+name, http.StatusBadRequest)
		}
	}
}

func (c *checker) loadEndpoints() {
	reply := httptest.NewRecorder()
	c.Gateway.ServeHTTP(reply, httptest.NewRequest(http.MethodGet, "http://127.0.0.1/v1/openapi.json", nil))
	var document struct {
		Paths map[string]map[string]operation
	}
	if err := json.Unmarshal(reply.Body.Bytes(), &document); err != nil || len(document.Paths) == 0 {
		c.t.Fatalf("the gateway has no OpenAPI document: %v: %s", err, reply.Body)
	}
	c.endpoints = http.NewServeMux()
	for path, operations := range document.Paths {
		if strings.HasSuffix(path, "/") {
			path += "{$}" // or it would match every path below
		}
		for method, op := range operations {
			c.endpoints.Handle(strings.ToUpper(method)+" "+path, op)
		}
	}
	c.endpoints.Handle("POST /v1/dev/token", operation{}) // only "meshnode dev" has it
}

var urlPattern = regexp.MustCompile(`^(?:https?://[^/]+|[\w.-]+:\d+)(/.*)`)

// checkCurl checks the method, the path and the query parameters of a request to the gateway.
func (c *checker) checkCurl(args []string) error {
	var explicit, implied, target string
	for i, arg := range args {
		switch m := urlPattern.FindStringSubmatch(arg); {
		case m != nil:
			target = m[1]
		case i > 0 && args[i-1] == "-X":
			explicit = arg
		case arg == "-d" || arg == "--json" || strings.HasPrefix(arg, "--data"):
			implied = http.MethodPost
		}
	}
	if target == "" {
		return errors.New("curl has no URL with a host and a path")
	}
	request, err := http.NewRequest(cmp.Or(explicit, implied, http.MethodGet), target, nil)
	if err != nil {
		return err
	}
	reply := httptest.NewRecorder()
	c.endpoints.ServeHTTP(reply, request)
	if reply.Code != http.StatusOK {
		return fmt.Errorf("%s %s: %s", request.Method, target, reply.Body)
	}
	return nil
}
