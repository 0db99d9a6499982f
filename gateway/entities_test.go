package gateway

import (
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/control/extension"
	"github.com/meshnode/meshnode/internal/entityclient/entityrpc"
	"github.com/meshnode/meshnode/node/admin"
	"github.com/meshnode/meshnode/rpc"
)

type noteState struct {
	N uint64 `json:"n"`
}

// hostNotes makes all nodes but the first host the kind note. It creates an entity for each key,
// with the timers "t" and "/", and the list "log". A durable kind has the index "digits".
func hostNotes(l *harness, durable bool, keys ...string) {
	l.t.Helper()
	kindOpts := []entity.Option{entity.InMemory()}
	var hostOpts []entity.HostOption
	if durable {
		kindOpts, hostOpts = nil, append(hostOpts, entity.WithStore(store.NewMemory()))
	}
	notes := entity.New[noteState]("note", kindOpts...)
	write, log := entity.NewMethod[uint64, struct{}](notes, "Write"), entity.NewList[uint64](notes, "log")
	if durable {
		entity.NewIndex(notes, "digits", 1, func(s *noteState) (string, bool) { return fmt.Sprint(s.N), true })
	}
	for _, n := range l.nodes[1:] {
		write.Handle(entity.NewHost(n, hostOpts...), func(ctx *entity.Context, s *noteState, n *uint64) (*struct{}, error) {
			s.N = *n
			_, _ = log.Push(ctx, *n)
			_ = write.SetTimer(ctx, "/", entity.After(time.Hour), n)
			return nil, write.SetTimer(ctx, "t", entity.After(time.Hour), n)
		})
	}
	time.Sleep(2 * time.Second)
	for _, key := range keys {
		if _, err := write.Call(l.t.Context(), l.nodes[0], key, new(uint64(math.MaxUint64))); err != nil {
			l.t.Fatal(err)
		}
	}
}

func (l *harness) expect(request string, status int, want string) response {
	l.t.Helper()
	method, path, _ := strings.Cut(request, " ")
	a := l.send(method, l.urls[0]+path, "")
	if a.StatusCode != status || !strings.Contains(a.body, want) {
		l.t.Errorf("%.100s: %d %s; want %d %s", request, a.StatusCode, a.body, status, want)
	}
	return a
}

func TestListInspectAndDeleteEntities(t *testing.T) {
	keys := []string{"%2F", "/", "/a//b/", "100%", "a b+c", "a/events", "a?b#c", "events", "żółć 🍵"} // sorted
	for name, durable := range map[string]bool{"in memory": false, "durable": true} {
		t.Run(name, func(t *testing.T) {
			testcluster.Run(t, func(t *testing.T) {
				l := newHarness(t, 3, Config{})
				hostNotes(l, durable, keys...)
				kinds := decoded[[]entityrpc.Kind](t, l.expect("GET /v1/entities", 200, `"methods":[{"name":"Write","request_schema":{"minimum":0,"type":"integer"},"reply_schema":{"properties":{},"type":"object"}}]`))
				if len(kinds) != 1 || kinds[0].Durable != durable || kinds[0].Active != int64(len(keys)) {
					t.Errorf("the kinds are %+v", kinds)
				}
				for prefix, want := range map[string][]string{"": keys, "/": keys[1:3], "x": nil} {
					if got := listKeys(t, l, prefix); !slices.Equal(got, want) {
						t.Errorf("the keys with the prefix %q are %q; want %q", prefix, got, want)
					}
				}
				for _, key := range keys {
					path := " /v1/entities/note/" + url.PathEscape(key)
					l.expect("DELETE"+path+"/timers/%2F", 204, "")
					e := decoded[entityrpc.Printable](t, l.expect("GET"+path, 200, `"state":{"n":18446744073709551615}`))
					if e.Key != key || (e.Version > 0) != durable || len(e.Timers) != 1 || e.Timers[0].Name != "t" {
						t.Errorf("%q is %+v", key, e)
					}
					l.expect("DELETE"+path, 204, "")
					l.expect("GET"+path, 404, "does not exist")
					l.expect("DELETE"+path, 204, "")
				}
				l.expect("GET /v1/entities/note", 200, `{"entities":[],"next":""}`)
			})
		})
	}
}

// listKeys reads the keys of the kind note in pages of two.
func listKeys(t *testing.T, l *harness, prefix string) (keys []string) {
	t.Helper()
	for q := (url.Values{"prefix": {prefix}, "limit": {"2"}}); ; {
		page := decoded[entityrpc.Page](t, l.expect("GET /v1/entities/note?"+q.Encode(), 200, ""))
		for _, e := range page.Entities {
			keys = append(keys, e.Key)
		}
		if len(page.Entities) > 2 || len(keys) > 100 {
			t.Fatalf("a page of %d, and %d keys in all", len(page.Entities), len(keys))
		}
		if q.Set("from", page.Next); page.Next == "" {
			return keys
		}
	}
}

func TestListRows(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{})
		hostNotes(l, true, "k", "k")
		const rows = "GET /v1/entities/note/k/rows"
		l.expect("GET /v1/entities/note/k", 200, `"collections":[{"name":"log","list":true,"length":2}]`)
		l.expect(rows+"?collection=log&limit=1", 200, `{"rows":[{"key":"0","value":18446744073709551615}],"next":"0"}`)
		l.expect(rows+"?collection=log&after=0", 200, `{"rows":[{"key":"1","value":18446744073709551615}],"next":""}`)
		l.expect(rows+"?collection=log&after=7", 200, `{"rows":[],"next":""}`)
		l.expect(rows+"?collection=log&after=x", 400, "want the last key or index")
		l.expect(rows+"?collection=other", 404, "no collection")
		l.expect(rows, 400, "add ?collection")
		l.expect("GET /v1/entities/note/absent/rows?collection=log", 404, "does not exist")
	})
}

func TestFindEntities(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{})
		hostNotes(l, true)
		for key, n := range map[string]string{"a": "20", "b": "10", "c": "11", "d": "10"} {
			l.send("POST", l.urls[0]+"/v1/call/note.Write?key="+key, n)
		}
		const find = "GET /v1/entities/note?index=digits&"
		for filter, want := range map[string]string{
			"": "bdca", "equals=10": "bd", "equals=": "", "equals=10&type=number": "", "prefix=1": "bdc", "from=11": "ca",
			"to=11": "bd", "reverse=true": "acdb", "reverse=false": "bdca", "key_prefix=c": "c",
		} {
			got := ""
			for cursor, pages := "", 0; pages == 0 || cursor != "" && pages < 9; pages++ {
				page := decoded[entityrpc.Matches](t, l.expect(find+filter+"&limit=1&cursor="+url.QueryEscape(cursor), 200, `"incomplete":false`))
				if cursor = page.Next; len(page.Entities) == 1 {
					got += page.Entities[0].Key
				}
			}
			if got != want {
				t.Errorf("%s finds %q; want %q", filter, got, want)
			}
		}
		for _, bad := range []string{"equal=1", "equals=1&from=1", "type=date", "type=number&equals=x", "reverse=no", "limit=0", "cursor=!"} {
			l.expect(find+bad, 400, "")
		}
		for _, bad := range []string{"index=", "index=other", "equals=1", "equals=", "to=1", "type=string", "key_prefix=a", "reverse", "cursor=x"} {
			l.expect("GET /v1/entities/note?"+bad, 400, "index")
		}
		text := l.expect("GET /v1/openapi.json", 200, "")
		text.body = strings.ReplaceAll(text.body, "#/components/schemas/", "#/$defs/")
		doc := decoded[openAPIDocument](t, text)
		doc.validate(t, "/v1/entities/{kind}", "GET", l.expect(find+"equals=20", 200, `[{"key":"a","value":"20"}]`))
	})
}

func TestOnlyAdminsSeeWhichEntityCannotBeIndexed(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{Access: Access{Tokens: testTokens()}})
		kind := entityrpc.Kind{Name: "note", Indexes: []entityrpc.Index{{Name: "n", Missing: 1, Error: "secret"}}}
		catalog := extension.Attach(l.nodes[1], func() *entityrpc.Catalog { return entityrpc.NewCatalog(l.nodes[1]) })
		if err := catalog.Add("note", func() entityrpc.Kind { return kind }, func(*entityrpc.Kind) {}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Second)
		for _, at := range l.urls {
			for role := rpc.RoleRead; role <= rpc.RoleAdmin; role++ {
				a := l.send("GET", at+"/v1/entities", "", bearerOf(role)...)
				if !strings.Contains(a.body, `"missing":1,"error"`) || strings.Contains(a.body, "secret") != (role == rpc.RoleAdmin) {
					t.Errorf("the role %s gets %s", role, a.body)
				}
			}
		}
	})
}

func TestEntityRoles(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{Access: Access{Tokens: testTokens()}})
		hostNotes(l, true, "k", "/")
		for _, c := range []struct {
			request string
			need    rpc.Role
			status  int
		}{
			{"GET /v1/entities", rpc.RoleRead, 200},
			{"GET /v1/entities/note", rpc.RoleCall, 200},
			{"GET /v1/entities/note?index=digits", rpc.RoleCall, 200},
			{"GET /v1/entities/note/%2F/rows?collection=log", rpc.RoleAdmin, 200},
			{"GET /v1/entities/note/k", rpc.RoleAdmin, 200},
			{"GET /v1/entities/note/%2F", rpc.RoleAdmin, 200},
			{"DELETE /v1/entities/note/k/timers/t", rpc.RoleAdmin, 204},
			{"DELETE /v1/entities/note/gone", rpc.RoleAdmin, 204},
		} {
			method, path, _ := strings.Cut(c.request, " ")
			for _, at := range l.urls { // remote and local calls
				if a := l.send(method, at+path, ""); a.StatusCode != 401 {
					t.Errorf("%s without a token: %d %s", c.request, a.StatusCode, a.body)
				}
				for role := rpc.RoleRead; role <= rpc.RoleAdmin; role++ {
					a := l.send(method, at+path, "", bearerOf(role)...)
					denied := a.StatusCode == 403 && strings.Contains(a.body, "requires the role "+c.need.String())
					if role < c.need && !denied || role >= c.need && a.StatusCode != c.status {
						t.Errorf("%s as %s: %d %s", c.request, role, a.StatusCode, a.body)
					}
				}
			}
		}
	})
}

func TestInvalidEntityRequests(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 2, Config{})
		l.expect("GET /v1/entities", 200, "[]")
		l.expect("GET /v1/entities/note", 404, "no node hosts entities")
		hostNotes(l, false, "/")
		for _, request := range []string{"GET ?", "GET /k", "DELETE /k", "DELETE /k/timers/t", "GET /k/events"} { // cart is a plain service
			l.expect(strings.Replace(request, " ", " /v1/entities/cart", 1), 404, "the kinds are note")
		}
		for _, path := range []string{"a%20b", "mesh", "note?limit=0", "note?limit=1001", "note?after=k", "note/" + strings.Repeat("k", 8193)} {
			l.expect("GET /v1/entities/"+path, 400, "")
		}
		l.expect("DELETE /v1/entities/note", 405, "want GET")
		l.expect("DELETE /v1/entities/note/", 404, "nothing at this path")
		l.expect("DELETE /v1/entities/note/%2F/timers/", 404, "nothing at this path")
		l.expect("GET /v1/entities/note/%2F", 200, "")

		l.frozen.Store("b") // without an answer from its host, a kind is not unknown
		l.expect("GET /v1/entities/other", 504, "")
	})
}

func TestUnknownKindIsRetryableWhileTheAppStarts(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 3, Config{})
		for key := range 10 { // local and forwarded
			for request, status := range map[string]int{
				fmt.Sprint("POST /v1/call/note.Write?key=", key):     501,
				fmt.Sprint("GET /v1/entities/note/", key, "/events"): 404,
			} {
				l.nodes[0].SetAppStatus(admin.AppStatus{Reason: "starting"})
				l.expect(request, 503, `not ready: starting","code":"Unavailable","outcome":"not-executed"`)
				l.nodes[0].SetAppStatus(admin.AppStatus{Healthy: true})
				l.expect(request, status, "note")
			}
		}
	})
}

func TestCallToJoiningNodeGetsTheMethodTimeout(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := newHarness(t, 0, Config{})
		think := entity.NewMethod[struct{}, int](entity.New[int]("agent", entity.InMemory()), "Think", rpc.MethodTimeout(time.Minute))
		n := l.Build(l.Config("a"))
		l.urls = append(l.urls, l.listen(New(n, Config{})))
		l.expect("POST /v1/call/agent.Think?key=k", 503, "not-executed")
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { l.expect("POST /v1/call/agent.Think?key=k", 200, "7") })
		time.Sleep(time.Second) // the call arrives before the kind exists
		think.Handle(entity.NewHost(n), func(*entity.Context, *int, *struct{}) (*int, error) {
			time.Sleep(10 * time.Second)
			return new(7), nil
		})
		if err := l.Launch(n); err != nil {
			t.Error(err)
		}
	})
}
