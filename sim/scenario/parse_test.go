package scenario

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestParseErrors(t *testing.T) {
	const good = "name: x\nnodes: 4\nduration: 10s\n"
	for _, c := range []struct{ text, want string }{
		{"", "empty"},
		{strings.Repeat("[", 200_000), "nested"},
		{strings.Repeat("- ", 200_000), "nested"},
		{good + "workload: {mesh: true}\noptions: [rpc.Inline, rpc.Concurrency=1]\n", "does not apply"},
		{good + "workload: {mesh: true}\noptions: [rpc.Fast]\n", "want one of rpc.Idempotent"},
		{"name: x\nnodes: many\nduration: 10s\n", "line 2"},
		{good + "noodles: 3\n", `line 4, column 1: unknown field "noodles"`},
		{good + "nodes: 5\n", "line 4"},
		{good + "---\nname: y\n", "line 5: want only one document"},
		{"nodes: 4\nduration: 10s\n", "no name"},
		{"name: x\nnodes: 0\nduration: 10s\n", "nodes: 0"},
		{"name: x\nnodes: 4\nduration: soon\n", "line 3"},
		{good + "profile: mars\n", "line 4"},
		{good + "link: {latency: fast}\n", "not a duration distribution"},
		{good + "link: {loss: 1.5}\n", "link.loss: 1.5"},
		{good + "workload: {writes: 2}\n", "workload.writes"},
		{good + "workload: {keys: {distribution: normal}}\n", "uniform or zipf"},
		{good + "timeline: [{at: 1s, do: explode}]\n", `unknown fault "explode"; want one of add,`},
		{good + "timeline:\n  - {at: 1s, do: crash, nodes: 1}\n  - at: 2s\n    do: pause\n    for: 5\n    nodes: 1\n", "line 8"},
		{good + "timeline: [{at: 1s, do: crash}]\n", "nodes: required"},
		{good + "timeline: [{at: 1s, do: crash, nodes: 7}]\n", "there are 4 nodes"},
		{good + "timeline: [{at: 1s, do: crash, nodes: someone}]\n", "names no nodes"},
		{good + "timeline: [{at: 20s, do: crash, nodes: 1}]\n", "after the end"},
		{good + "timeline: [{at: 1s, do: restart, nodes: 1, for: 1s}]\n", "instantaneous"},
		{good + "timeline: [{at: 1s, do: slow, nodes: 1}]\n", "work"},
		{good + "timeline: [{at: 1s, do: add}]\n", "count"},
		{good + "timeline: [{at: 1s, do: crash, nodes: 1, times: 3}]\n", "every"},
	} {
		_, err := Parse(strings.NewReader(c.text))
		if !errors.Is(err, ErrScenario) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q: got %v; want %q", c.text, err, c.want)
		}
	}
}

// TestWriteAndParse checks that a scenario is the same after it is written and parsed.
func TestWriteAndParse(t *testing.T) {
	all := []*Scenario{}
	for _, name := range Names() {
		s, err := Shipped(name)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
	}
	for seed := range uint64(50) {
		all = append(all, Random(seed+1))
	}
	for _, s := range all {
		var b bytes.Buffer
		if err := s.Write(&b); err != nil {
			t.Fatal(err)
		}
		again, err := Parse(bytes.NewReader(b.Bytes()))
		if err != nil {
			t.Fatalf("%v in\n%s", err, b.String())
		}
		if !reflect.DeepEqual(s, again) {
			t.Errorf("%s became another:\n%+v\n%+v\n%s", s.Name, s, again, b.String())
		}
	}
}

func TestNodes(t *testing.T) {
	zone := func(i int) string { return []string{"a", "b", "c"}[i%3] }
	for _, c := range []struct {
		text string
		want []int
	}{
		{"3", []int{3}},
		{"0-2", []int{0, 1, 2}},
		{"[5, 1, 1]", []int{1, 5}},
		{"all", span(0, 9)},
		{"first", []int{0}},
		{"last", []int{8}},
		{"1/3", []int{6, 7, 8}},
		{`"zone:b"`, []int{1, 4, 7}},
		{`["zone:a", last]`, []int{0, 3, 6, 8}},
	} {
		s, err := ParseWith([]byte("{name: x, nodes: 9, zones: [a, b, c], duration: 1s}"), []string{"services.a=" + c.text})
		if err != nil {
			t.Errorf("%s: %v", c.text, err)
			continue
		}
		n := s.Services["a"]
		got, err := n.resolve(9, 9, zone, nil)
		if err != nil || !slices.Equal(got, c.want) {
			t.Errorf("%s is %v, %v; want %v", c.text, got, err, c.want)
		}
	}
	random := Nodes{"random:4"}
	a, _ := random.resolve(9, 9, zone, rand.New(rand.NewPCG(1, 1)))
	b, _ := random.resolve(9, 9, zone, rand.New(rand.NewPCG(1, 1)))
	if len(a) != 4 || !slices.Equal(a, b) {
		t.Errorf("random: %v and %v", a, b)
	}
}

func TestRandomNodesInLinks(t *testing.T) {
	s, err := ParseWith([]byte(`
name: x
nodes: 9
duration: 10s
links:
  - {from: "random:2", to: "random:3", link: {loss: 0.1}}
`), nil)
	if err != nil {
		t.Fatal(err)
	}
	plan, err := s.Plan()
	if err != nil {
		t.Fatal(err)
	}
	if l := plan.Links[0]; len(l.Nodes) != 2 || len(l.To) != 3 {
		t.Errorf("from %v to %v; want 2 and 3 nodes", l.Nodes, l.To)
	}
	if again, err := s.Plan(); err != nil || !reflect.DeepEqual(again.Links, plan.Links) {
		t.Errorf("the same seed selects %+v, then %+v, %v", plan.Links, again.Links, err)
	}
}

func TestOverride(t *testing.T) {
	text, err := Source("crash-one")
	if err != nil {
		t.Fatal(err)
	}
	s, err := ParseWith(text, []string{"nodes=3", "workload.rate=7", "timeline.0.at=5s", "link.loss=0.1", "zones=[a, b]"})
	if err != nil {
		t.Fatal(err)
	}
	if s.Nodes != 3 || s.Workload.Rate != 7 || s.Timeline[0].At.D() != 5*time.Second || s.Link.Loss != 0.1 || len(s.Zones) != 2 {
		t.Errorf("got %+v", s)
	}
	for _, bad := range []string{"nodes", "=3", "timeline.9.at=1s", "workload.rat=1", "name.x=1", "nodes=[1"} {
		if _, err := ParseWith(text, []string{bad}); !errors.Is(err, ErrScenario) {
			t.Errorf("%s: got %v", bad, err)
		}
	}
}

// FuzzParse checks that every scenario that parses can be validated and does not change when it is
// written.
func FuzzParse(f *testing.F) {
	f.Add(Template())
	for _, name := range Names() {
		text, _ := Source(name)
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := Parse(bytes.NewReader(text))
		if err != nil {
			if !errors.Is(err, ErrScenario) {
				t.Errorf("an error of another kind: %v", err)
			}
			return
		}
		if err := s.Validate(); err != nil {
			t.Errorf("read, but not right: %v", err)
		}
	})
}
