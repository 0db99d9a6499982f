package entityrpc

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestPrintableState(t *testing.T) {
	for _, c := range []struct {
		state  string
		isJSON bool
		want   string
	}{
		{`{"z":123456789012345678901234567890,"a":1.0}`, true, `{"z":123456789012345678901234567890,"a":1.0}`},
		{"\x81\xa1n\x07", false, `{"n":7}`},
		{"{", true, `"ew=="`},
		{"\xc1", false, `"wQ=="`},
		{"", true, "null"},
	} {
		text, err := json.Marshal((&Details{State: []byte(c.state), JSON: c.isJSON}).Printable())
		if err != nil || !strings.HasSuffix(string(text), `"state":`+c.want+`,"timers":[]}`) {
			t.Errorf("%q: %s, %v; want the state %s", c.state, text, err, c.want)
		}
	}
}
