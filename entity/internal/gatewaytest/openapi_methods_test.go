package gatewaytest

import (
	"strings"
	"testing"
	"time"

	"github.com/google/jsonschema-go/jsonschema"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/internal/checks/testcluster"
	"github.com/meshnode/meshnode/internal/checks/testgateway"
)

type tree struct {
	testgateway.Item
	Size     uint8            `json:"ignored" msgpack:"size"`
	Children []tree           `json:"children"`
	ByName   map[string]*tree `json:"by_name"`
	Tags     []string
	At       time.Time
	Data     []byte
	Any      any
}

func TestOpenAPIDescribesEntityMethods(t *testing.T) {
	testcluster.Run(t, func(t *testing.T) {
		l := testgateway.New(t, 2, gateway.Config{})
		kind, host := entity.New[noteState]("note", entity.InMemory()), entity.NewHost(l.Members[1])
		echo := func(_ *entity.Context, _ *noteState, req *tree) (*tree, error) { return req, nil }
		entity.NewMethod[tree, tree](kind, "{Set}").Handle(host, echo)
		entity.NewQuery[tree, tree](kind, "Get").Handle(host, echo)
		time.Sleep(2 * time.Second)
		text := l.Expect("GET /v1/openapi.json", 200, `the query note.Get, which changes nothing.","tags":["note"],"x-mesh-query":true`)
		for _, once := range []string{"x-mesh-query", `schemas/note.Get.request"`, `schemas/note.-7bSet-7d.reply"`} {
			if n := strings.Count(text.Text, once); n != 1 {
				t.Errorf("%s occurs %d times", once, n)
			}
		}
		text.Text = strings.ReplaceAll(text.Text, "#/components/schemas/", "#/$defs/")
		doc := testgateway.Decoded[openAPIDocument](t, text)
		const path, good = "/v1/call/note.%7BSet%7D", `{"n":1,"children":[{"size":2}],"by_name":{"a":null,"b":{}}}`
		request, err := (&jsonschema.Schema{Ref: "#/$defs/note.Get.request", Defs: doc.Components.Schemas}).Resolve(nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, body := range []string{good, `{"n":"1"}`, `{"children":[{"size":-1}]}`, `{"by_name":{"a":{"Tags":[1]}}}`} {
			a := l.Send("POST", l.URLs[0]+path+"?key=k", body)
			doc.validate(t, path, "POST", a)
			if err := request.Validate(testgateway.Decoded[any](t, testgateway.Response{Response: a.Response, Text: body})); (err == nil) != (body == good) || (a.StatusCode == 200) != (body == good) {
				t.Errorf("%s: status %d, and by its schema: %v", body, a.StatusCode, err)
			}
		}
	})
}
