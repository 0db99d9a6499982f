package membership

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestProfileText(t *testing.T) {
	for _, p := range []Profile{LAN, WAN, Local} {
		var back struct{ P Profile }
		text, err := json.Marshal(struct{ P Profile }{p})
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(text, &back); err != nil || back.P != p {
			t.Errorf("%s became %v, %v", text, back.P, err)
		}
	}
	if p, err := ParseProfile("Wan"); err != nil || p != WAN {
		t.Errorf("got %v, %v", p, err)
	}
	_, err := ParseProfile("moon")
	if err == nil || !strings.Contains(err.Error(), `"moon", want lan, wan or local`) {
		t.Errorf("got %v", err)
	}
	for _, v := range []fmt.Stringer{Profile(9), State(9), StateServing} {
		if v.String() == "" {
			t.Errorf("%#v has no text", v)
		}
	}
}
