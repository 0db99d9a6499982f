//go:build process && linux

package browser

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/meshnode/meshnode/entity"
	"github.com/meshnode/meshnode/entity/store"
	"github.com/meshnode/meshnode/gateway"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/tests/fixture"
)

// fillRoom stores a state of 5 MB, a list and a map.
func fillRoom(ctx *entity.Context, rooms entity.Kind[[]string], state *[]string) (err error) {
	*state = append(*state, strings.Repeat("x ", 60_000), "second page", strings.Repeat("y ", 2_500_000))
	for i := range 60 {
		_, failed := entity.NewList[any](rooms, "messages").Push(ctx, map[string]any{"id": uint64(math.MaxUint64), "text": fmt.Sprint("hello, ]", i)})
		err = errors.Join(err, failed)
	}
	for key, value := range map[string]any{"bytes": []byte("{"), "long": strings.Repeat("z ", 200) + "end", oddKey: injection} {
		err = errors.Join(err, entity.NewMap[any](rooms, "files").Set(ctx, key, value))
	}
	return err
}

// startRooms returns the URL of a node in this process, because an app without an SDK has no collections. It has 52
// rooms with the topic tea, one with coffee, and one that cannot be indexed.
func startRooms(t *testing.T) string {
	n, err := node.New(node.Config{Name: "node-1", Bind: fixture.FreeAddr(t)})
	if err != nil {
		t.Fatal(err)
	}
	s, rooms := store.NewMemory(), entity.New[[]string]("room")
	entity.NewIndex(rooms, "topic", 1, func(state *[]string) (string, bool) { return (*state)[0], true })
	open := entity.NewMethod[string, struct{}](rooms, "Open")
	open.Handle(entity.NewHost(n, entity.WithStore(s)), func(ctx *entity.Context, state *[]string, topic *string) (*struct{}, error) {
		if *state = []string{*topic}; *topic == "coffee" {
			return nil, fillRoom(ctx, rooms, state)
		}
		return nil, nil
	})
	_, err = s.Commit(t.Context(), []store.Txn{{Changes: []store.Change{{Entity: store.EntityID{Kind: "room", Key: "broken"}, Op: store.Put, State: []byte{1}}}}})
	if err := errors.Join(err, n.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Stop(context.Background()) })
	_, err = open.Call(t.Context(), n, "lobby", new("coffee"))
	for i := 0; i < 52 && err == nil; i++ {
		_, err = open.Call(t.Context(), n, fmt.Sprintf("room-%02d", i), new("tea"))
	}
	if err != nil {
		t.Fatal(err)
	}
	server := httptest.NewServer(gateway.New(n, gateway.Config{}))
	t.Cleanup(server.Close)
	return server.URL
}

func TestMigrationShowsWhatIsOutstandingAndItsProgress(t *testing.T) {
	n, err := node.New(node.Config{Name: "node-1", Bind: fixture.FreeAddr(t)})
	if err != nil {
		t.Fatal(err)
	}
	s := store.NewMemory()
	old := store.Change{Entity: store.EntityID{Kind: "tally", Key: "old"}, Op: store.Put, State: []byte{1}, Schema: 1}
	_, err = s.Commit(t.Context(), []store.Txn{{Changes: []store.Change{old}}})
	tallies := entity.New[int]("tally", entity.Schema[int](2, nil))
	entity.NewIndex(tallies, "total", 1, func(total *int) (int, bool) { return *total, true })
	get := entity.NewMethod[struct{}, int](tallies, "Get")
	get.Handle(entity.NewHost(n, entity.WithStore(s)), func(_ *entity.Context, total *int, _ *struct{}) (*int, error) { return total, nil })
	if err := errors.Join(err, n.Start(t.Context())); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(n.Close)
	server := httptest.NewServer(gateway.New(n, gateway.Config{}))
	t.Cleanup(server.Close)

	b := newTab(t, server.URL)
	b.open("entities", 1280, 860, "light")
	b.shows("[data-migration]", "Outstanding: 1 entity with an older schema")
	b.shows(".kinds", "1 of them waiting for a migration")
	checkViews(t, b, "migration-", screens[1:3], map[string]string{"entities": "[data-migration]"})
	resp, err := server.Client().Post(server.URL+"/v1/migrations/tally/start", "application/json", nil)
	if err != nil {
		t.Fatal(err)
	}
	_ = resp.Body.Close()
	b.shows("[data-migration]", "1 visited, 1 converted")
}

func TestFindAndCollections(t *testing.T) {
	const next = " .pages button:nth-child(2)"
	b := newTab(t, startRooms(t))
	b.open("entities", 1280, 860, "light")
	b.shows(".kinds", "Index topic, version 1")
	b.fill("[name=equals]", "tea")
	b.do(chromedp.Click("[data-find] .primary"))
	b.shows("[data-match]", "room-00")
	b.shows("[data-find] [role=alert]", "matches may be missing. 0 indexed, 1 to go")
	b.shows("[data-find]", `key "broken"`)
	b.do(chromedp.WaitNotPresent("[data-key]"), chromedp.Click("[data-find]"+next))
	b.shows("[data-match]", "room-50")
	checkViews(t, b, "find-", screens[1:3], map[string]string{"entities?kind=room&find=index%3Dtopic%26prefix%3Dc": "[data-match=lobby]"})
	b.do(chromedp.EmulateViewport(1280, 860), chromedp.Click("[data-match] a"))

	b.shows(".value", "coffee")
	b.do(chromedp.Click("[data-entity]" + next))
	b.shows(".value", "second page")
	b.shows("[data-row=bytes]", "bytes, in base64")
	b.shows("[data-collections]", injection)
	b.do(chromedp.Click("[data-row=long] summary"))
	b.shows("[data-row=long]", "z end")
	checkViews(t, b, "rows-", screens[1:3], map[string]string{eval[string](b, "location.hash.slice(1)"): "[data-row]"})
	b.fill("[data-collections] select", "messages")
	b.shows("[data-row]", `{"id":18446744073709551615,"text":"hello, ]0"}`)
	b.do(chromedp.EmulateViewport(1280, 860), chromedp.Click("[data-collections]"+next))
	b.shows("[data-row]", "]50")
	b.fill("[name=after]", "57")
	b.do(chromedp.Click("[data-collections] [type=submit]"))
	b.shows("[data-row]", "]58")
	b.do(chromedp.Click(".back"))
	b.shows("[data-match]", "lobby")
	b.checkRequests()
}
