package gatewaytest

import (
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/coder/websocket"
	"github.com/vmihailenco/msgpack/v5"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/entity/workflow"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/base/clusterversion"
	"github.com/meshnode/meshnode/internal/call/forward"
	"github.com/meshnode/meshnode/internal/call/inbound"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
	"github.com/meshnode/meshnode/internal/checks/testkit"
	"github.com/meshnode/meshnode/internal/codec/jsonpack"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/transport/wire"
)

// declared is a request that handlers can declare. Generated types need handlers of bytes, which decode them like a typed one.
type declared struct {
	Field0 []byte
	Field1 map[int64][][2]byte
	Field2 *struct{ Field0 map[netip.Addr]opaque }
	Field3 []float64
}

// digestOf is the reply of every handler, so that each interface shows it alike.
func digestOf(v any) *string {
	return new(fmt.Sprintf("%x", sha256.Sum256(testgateway.Must(rpc.Encode(nil, v)))))
}

// serveDigests serves the methods of TestValuesArriveThroughEveryInterface with the request T.
func serveDigests[T any](n *node.Node, host *entity.Host, name string, digest func(req *T, fromJSON bool) (*string, error)) {
	isFromJSON := func(ctx context.Context) bool {
		info, _ := rpc.InfoFrom(ctx)
		return inbound.Of(info).FromJSON()
	}
	rpc.NewMethod[T, string](name+".Call").Handle(n, func(ctx context.Context, req *T) (*string, error) { return digest(req, isFromJSON(ctx)) })
	rpc.NewStream[T, string](name+".Stream").Handle(n, func(ctx context.Context, s *rpc.ServerStream[T, string]) error {
		req, err := s.Recv()
		if err != nil {
			return err
		}
		raw, _ := any(req).(*[]byte)
		reply, err := digest(req, raw != nil && isFromJSON(ctx) && wire.IsMarkedFromJSON(*raw))
		if err != nil {
			return err
		}
		return s.Send(reply)
	})
	kind := entity.New[int](name + "-kind")
	handle := func(ctx *entity.Context, _ *int, req *T) (*string, error) { return digest(req, isFromJSON(ctx)) }
	entity.NewMethod[T, string](kind, "Method").Handle(host, handle)
	entity.NewQuery[T, string](kind, "Query").Handle(host, handle)
}

// interfaces sends one value to node a in every way.
type interfaces struct {
	*testgateway.Harness
	service      string
	packed, text string
	key          string
}

func (i interfaces) post(url, path, body, mediaType string) string {
	accept := "application/json"
	if strings.HasPrefix(path, "/v1/stream/") {
		accept = mediaEvents
	}
	return i.Send("POST", url+path, body, "Content-Type", mediaType, "Accept", accept).Text
}

func (i interfaces) overWebSocket(kind websocket.MessageType, message string) string {
	conn, _, err := websocket.Dial(i.T.Context(), i.URLs[1]+"/v1/stream/"+i.service+".Stream?any", &websocket.DialOptions{HTTPClient: i.Client})
	if err != nil {
		return err.Error()
	}
	defer conn.CloseNow()
	_ = conn.Write(i.T.Context(), kind, []byte(message))
	_, reply, err := conn.Read(i.T.Context())
	return fmt.Sprint(string(reply), err)
}

func (i interfaces) overMessagePackRPC() string {
	conn := testgateway.Must(i.Dial(i.T.Context(), "tcp", i.Members[1].Addr().String()))
	defer conn.Close()
	var reply any
	_ = msgpack.NewEncoder(conn).Encode([]any{0, 1, i.service + ".Call", []any{msgpack.RawMessage(i.packed), object{"key": i.key}}})
	err := msgpack.NewDecoder(conn).Decode(&reply)
	return fmt.Sprint(reply, err)
}

// asCommand calls like "meshnode call".
func (i interfaces) asCommand() string {
	body := testgateway.Must(jsonpack.FromJSON([]byte(i.text)))
	req := &forward.Request{Method: i.service + ".Call", Body: body, FromJSON: true}
	answer := testgateway.Must(forward.Method.Call(i.T.Context(), i.Members[0], req, rpc.Peer("b"))).Answers[0]
	return fmt.Sprint(string(answer.Body), answer.Err())
}

func (i interfaces) replies() map[string]string {
	const asJSON, asMessagePack = "application/json", "application/msgpack"
	call := "/v1/call/" + i.service + ".Call?key=" + i.key
	kind := i.service + "-kind"
	socket := i.Greet("")
	defer socket.CloseNow()
	goReply, goErr := rpc.NewMethod[[]byte, string](i.service+".Call").Call(i.T.Context(), i.Members[1], new([]byte(i.packed)))
	return map[string]string{
		"Go":                    fmt.Sprint(reflect.Indirect(reflect.ValueOf(goReply)), goErr),
		"MessagePack-RPC":       i.overMessagePackRPC(),
		"MessagePack over HTTP": i.post(i.URLs[1], call, i.packed, asMessagePack),
		"binary WebSocket":      i.overWebSocket(websocket.MessageBinary, i.packed),
		"JSON local":            i.post(i.URLs[0], call, i.text, asJSON),
		"JSON remote":           i.post(i.URLs[1], call, i.text, asJSON),
		"JSON message":          i.post(i.URLs[1], "/v1/call/"+kind+".Method?durable&key="+i.key, i.text, asJSON),
		"JSON entity":           i.post(i.URLs[1], "/v1/call/"+kind+".Method?key="+i.key, i.text, asJSON),
		"JSON events":           i.post(i.URLs[1], "/v1/stream/"+i.service+".Stream?any", i.text, asJSON),
		"JSON WebSocket":        i.overWebSocket(websocket.MessageText, i.text),
		"JSON command":          i.asCommand(),
		"JSON socket":           socket.Send(testgateway.CallText(1, i.service+".Call", i.text)).Next(),
		"JSON watch":            socket.Send(watchText(2, kind+".Query", i.key, i.text)).Next(),
	}
}

func TestValuesArriveThroughEveryInterface(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		var generated atomic.Value
		h := withDigests(t, store.NewMemory(), func(n *node.Node, host *entity.Host) {
			serveDigests(n, host, "declared", func(req *declared, _ bool) (*string, error) { return digestOf(req), nil })
			serveDigests(n, host, "generated", func(body *[]byte, fromJSON bool) (*string, error) {
				req := reflect.New(generated.Load().(reflect.Type)).Interface()
				if err := rpc.DecodeRequest(*body, req, fromJSON); err != nil {
					return nil, rpc.Errorf(rpc.InvalidArgument, "%v", err)
				}
				return digestOf(req), nil
			})
			rpc.NewMethod[[]byte, []byte]("same.Call").Handle(n, func(_ context.Context, req *[]byte) (*[]byte, error) { return req, nil })
		})
		for seed := range uint64(testkit.Size(60, 2000)) {
			g := generator{rand.New(rand.NewPCG(seed, 0))}
			i, typ := interfaces{Harness: h, service: "generated", key: fmt.Sprint(seed)}, g.structOf(3)
			if seed%4 == 0 {
				i.service, typ = "declared", reflect.TypeFor[declared]()
			}
			generated.Store(typ)
			value := g.valueOf(typ).Interface()
			i.packed = string(testgateway.Must(rpc.Encode(nil, value)))
			i.text = strings.TrimSpace(i.post(h.URLs[1], "/v1/call/same.Call?any", i.packed, "application/msgpack"))
			if seed%3 == 0 {
				i.packed, i.text = strings.ReplaceAll(i.packed, "Field", "fIELD"), strings.ReplaceAll(i.text, "Field", "field")
			}
			for name, reply := range i.replies() {
				mayFail := strings.HasPrefix(name, "JSON") && strings.Contains(typ.String(), "map[gatewaytest.compositeKey]")
				want := *digestOf(value)
				if name == "JSON watch" && len(i.text) > 4096 {
					want = "the body is longer than 4096 bytes" // the documented limit of a watch's request
				}
				if !strings.Contains(reply, want) && !(mayFail && strings.Contains(reply, "Field") && strings.Contains(reply, "[key]")) {
					t.Fatalf("seed %d, %s: %.500s\nthe type is %v\nthe JSON is %s", seed, name, reply, typ, i.text)
				}
			}
		}
	})
}

// withDigests starts the nodes a and b with a store, of which only a serves something.
func withDigests(t *testing.T, shared store.Store, serve func(*node.Node, *entity.Host)) *testgateway.Harness {
	h := testgateway.New(t, 0, gateway.Config{})
	h.Setup = func(n *node.Node) {
		if host := entity.NewHost(n, entity.WithStore(shared)); n.Name() == "a" {
			serve(n, host)
		}
	}
	h.Add(gateway.Config{})
	h.Add(gateway.Config{})
	time.Sleep(time.Second) // until the nodes have read the store's clock
	return h
}

// unfinalized is a store in whose cluster the previous release may still run.
type unfinalized struct{ store.Store }

func (s unfinalized) Info(ctx context.Context) (store.Info, error) {
	info, err := s.Store.Info(ctx)
	info.ClusterVersion = clusterversion.OldestMember
	return info, err
}

func TestWorkflowDecodesItsInputAndSignalsLikeRequests(t *testing.T) {
	type blob struct{ Data []byte }
	for result, shared := range map[string]func() store.Store{
		`"tea and milk"`: func() store.Store { return store.NewMemory() },
		`"dGVh and "`:    func() store.Store { return unfinalized{store.NewMemory()} }, // as every node replays it
	} {
		testcluster.Run(t, func(t *testing.T) {
			h := withDigests(t, shared(), func(_ *node.Node, host *entity.Host) {
				workflow.New[blob, string]("job").Handle(host, func(run *workflow.Run, input blob) (string, error) {
					signal, _, err := workflow.Signal[blob](run, "go")
					if err == nil {
						err = run.Sleep("replay", time.Second)
					}
					return string(input.Data) + " and " + string(signal.Data), err
				}, workflow.Replay())
			})
			for _, step := range []struct{ method, body, want string }{
				{"Start", `{"Data":"dGVh"}`, "running"},
				{"Signal", `{"name":"go","value":{"DATA":"bWlsaw=="}}`, "started"},
				{"Result", "", result},
			} {
				if got := h.Send("POST", h.URLs[1]+"/v1/call/job."+step.method+"?key=k", step.body); !strings.Contains(got.Text, step.want) {
					t.Errorf("%s %s: got %s, want %s", step.method, step.body, got.Text, step.want)
				}
			}
		})
	}
}
