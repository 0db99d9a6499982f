package gatewaytest

import (
	"context"
	"mime"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/control/adminrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

// openAPIDocument is the part of the OpenAPI document that describes responses.
type openAPIDocument struct {
	Components struct{ Schemas map[string]*jsonschema.Schema }
	Paths      map[string]map[string]struct {
		OperationID string
		Responses   map[string]struct {
			Content map[string]struct{ Schema *jsonschema.Schema }
		}
	}
}

// validate checks a response against the document.
func (doc *openAPIDocument) validate(t *testing.T, path, method string, a testgateway.Response) {
	t.Helper()
	responses := doc.Paths[path][strings.ToLower(method)].Responses
	response, ok := responses[strconv.Itoa(a.StatusCode)]
	if a.StatusCode >= 400 {
		response, ok = responses["default"]
	}
	media, _, _ := mime.ParseMediaType(a.Header.Get("Content-Type"))
	schema := response.Content[media].Schema
	if !ok || schema == nil && a.StatusCode != 204 {
		t.Errorf("%s %s: no schema for %d %s", method, path, a.StatusCode, media)
	} else if strings.HasSuffix(media, "json") && media != mediaNDJSON {
		resolved, err := (&jsonschema.Schema{AllOf: []*jsonschema.Schema{schema}, Defs: doc.Components.Schemas}).Resolve(nil)
		if err == nil {
			err = resolved.Validate(testgateway.Decoded[any](t, a))
		}
		if err != nil {
			t.Errorf("%s %s: %v\n%s", method, path, err, a.Text)
		}
	}
}

// The requests that only read use a read token, as the console may.
func TestResponsesMatchOpenAPI(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens()}})
		l.Start("spare")
		l.Start("dead")
		l.Crash("dead")
		l.Agree()
		addStore(t, l.Members[1])
		hostNotes(l, false, "k")
		admin.StoreStatus.Handle(l.Members[0], func(context.Context, *struct{}) (*admin.StoreStatusReply, error) {
			return &admin.StoreStatusReply{Nodes: []admin.StoreNode{{Node: "a", Role: "spare"}}}, nil
		})
		for _, id := range []string{"q", "q2"} {
			if _, err := adminrpc.Echo.Send(t.Context(), l.Members[0], nil, rpc.Key("k"), rpc.IdempotencyKey(id), rpc.After(time.Hour)); err != nil {
				t.Fatal(err)
			}
		}
		g := gateway.New(l.Members[0], gateway.Config{Access: gateway.Access{Tokens: testgateway.Tokens()}})
		at := l.Serve(g)
		var patterns http.ServeMux
		for _, rt := range g.Inspect().Routes {
			patterns.Handle(rt.Path, g)
		}
		text := l.Send("GET", at+"/v1/openapi.json", "", testgateway.BearerOf(rpc.RoleRead)...)
		text.Text = strings.ReplaceAll(text.Text, "#/components/schemas/", "#/$defs/")
		doc := testgateway.Decoded[openAPIDocument](t, text)
		const read, call, admin = rpc.RoleRead, rpc.RoleCall, rpc.RoleAdmin
		const changeMembers = "POST /v1/members/spare/drain, POST /v1/members/spare/uncordon, POST /v1/members/a/weight?to=2, POST /v1/members/dead/evict"
		untested := map[string]bool{}
		for _, item := range doc.Paths {
			for _, op := range item {
				if op.OperationID == "" || untested[op.OperationID] {
					t.Errorf("operationId %q is missing or not unique", op.OperationID)
				}
				untested[op.OperationID] = true
			}
		}
		for _, c := range []struct {
			role     rpc.Role
			status   int
			requests string
		}{
			{read, 403, "POST /v1/call/cart.Add?key=k&durable=x"},
			{call, 403, "POST /v1/call/mesh.Leave?key=k&durable=dead"},
			{call, 202, "POST /v1/call/cart.Add?key=k&durable=later&delay=1h"},
			{call, 200, "POST /v1/call/cart.Add?key=k, GET /v1/stream/cart.Sums?any, POST /v1/stream/cart.Sums?any"},
			{read, 200, "GET /v1/members, GET /v1/owner?key=a&key=b, GET /v1/ring, GET /v1/explain?key=k, GET /v1/stats"},
			{read, 200, "GET /v1/mesh, GET /v1/store"},
			{read, 200, "GET /livez, GET /readyz, GET /metrics, GET /v1/openapi.json, GET /"},
			{read, 200, "GET /v1/events, GET /v1/mesh/events"},
			{read, 200, "GET /v1/queue, GET /v1/queue/calls, GET /v1/queue/call?id=q&wait=1s"},
			{call, 403, "POST /v1/queue/cancel?id=q, POST /v1/queue/retry?id=q, POST /v1/queue/drop?id=q"},
			{admin, 200, "POST /v1/queue/cancel?id=q"},
			{admin, 204, "POST /v1/queue/retry?id=q"},
			{admin, 200, "GET /v1/queue/call?id=q&wait=1s"},
			{admin, 204, "POST /v1/queue/drop?id=q2"},
			{call, 200, "GET /v1/entities, GET /v1/entities/note, GET /v1/entities/note/k/events, GET /v1/watch/note.Get?key=k"},
			{admin, 200, "GET /v1/entities/note/k, GET /v1/entities/note/k/rows?collection=log"},
			{read, 200, "GET /v1/migrations/note/counts"},
			{call, 403, "POST /v1/migrations/note/start, GET /v1/migrations/note, POST /v1/migrations/note/cancel"},
			{admin, 200, "POST /v1/migrations/note/start, GET /v1/migrations/note, POST /v1/migrations/note/cancel"},
			{admin, 204, "DELETE /v1/entities/note/k/timers/t, DELETE /v1/entities/note/k"},
			{read, 200, "GET /v1/hotkeys"},
			{call, 403, "POST /v1/rollouts/cart/set?version=v2&percent=10, POST /v1/rollouts/cart/clear"},
			{admin, 400, "POST /v1/rollouts/cart/set?version=v2, POST /v1/rollouts/cart/set?percent=1, POST /v1/rollouts/cart/set?version=v2&percent=101"},
			{admin, 404, "POST /v1/rollouts/typo/set?version=v2&percent=10"},
			{call, 403, "POST /v1/rollouts/set?version=v2&percent=10, POST /v1/rollouts/clear"},
			{admin, 400, "POST /v1/rollouts/set?percent=0, POST /v1/rollouts/clear?migrate=yes, POST /v1/rollouts/clear?service=cart"},
			{admin, 204, "POST /v1/rollouts/set?version=v2&percent=5&migrate=true, POST /v1/rollouts/cart/set?version=v2&percent=10"},
			{read, 200, "GET /v1/rollouts, GET /v1/ring?service=cart, GET /v1/explain?key=k&service=cart"},
			{admin, 204, "POST /v1/rollouts/cart/clear, POST /v1/rollouts/clear?migrate=false"},
			{call, 403, "GET /v1/users, POST /v1/users/eve/block"},
			{admin, 204, "POST /v1/users/eve/block"},
			{admin, 200, "GET /v1/users"},
			{call, 403, "POST /v1/pauses/*/pause, POST /v1/pauses/*/resume"},
			{admin, 400, "POST /v1/pauses/*/pause?for=soon"},
			{admin, 200, "POST /v1/pauses/*/pause?for=1m&calls=true, GET /v1/pauses, POST /v1/pauses/*/resume"},
			{admin, 204, "POST /v1/users/eve/unblock"},
			{call, 403, changeMembers},
			{admin, 204, changeMembers},
			{admin, 400, "POST /v1/members/a/weight, POST /v1/members/a/weight?to=NaN"},
		} {
			for request := range strings.SplitSeq(c.requests, ", ") {
				method, target, _ := strings.Cut(request, " ")
				var a testgateway.Response
				var err error
				if strings.HasSuffix(request, "events") && method == "GET" || strings.HasPrefix(target, "/v1/watch/") { // its body is endless
					if a.Response, err = l.GetAs(c.role, at+target); err != nil {
						t.Fatal(err)
					}
					_ = a.Body.Close()
				} else {
					a = l.Send(method, at+target, "", testgateway.BearerOf(c.role)...)
				}
				if a.StatusCode != c.status || strings.Contains(a.Text, `"silent":[{`) {
					t.Errorf("%s as %s: %d %s; want %d", request, c.role, a.StatusCode, a.Text, c.status)
				}
				_, path := patterns.Handler(a.Request)
				doc.validate(t, path, method, a)
				if a.StatusCode < 400 {
					delete(untested, doc.Paths[path][strings.ToLower(method)].OperationID)
				}
			}
		}
		for _, media := range []string{mediaNDJSON, mediaEvents} {
			a := l.Send("POST", at+"/v1/call/note.Write?key=k", "1", append(testgateway.BearerOf(call), "Accept", media)...)
			if a.Header.Get("Content-Type") != media {
				t.Errorf("a call that accepts %s: %d %s", media, a.StatusCode, a.Text)
			}
			doc.validate(t, "/v1/call/{method}", "POST", a)
		}
		if a := l.Send("POST", at+"/v1/call/note.Write?key=k", "1", testgateway.BearerOf(call)...); a.StatusCode == 200 {
			doc.validate(t, "/v1/call/note.Write", "POST", a)
			delete(untested, "note.Write")
		}
		if _, ok := doc.Paths[testgateway.ConnectPath]["get"].Responses["101"]; ok {
			_ = l.Greet(testgateway.SecretOf(read)).CloseNow()
			delete(untested, "connect")
		}
		if len(untested) > 0 {
			t.Errorf("operations without a validated success: %v", untested)
		}
	})
}
