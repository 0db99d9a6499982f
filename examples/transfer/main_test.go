package main

import (
	"strings"
	"testing"
)

func TestRun(t *testing.T) {
	const want = `deposit 100: alice has 100
deposit 100: alice has 100
pay bob 70: alice has 30
pay carol 5000: FailedPrecondition: insufficient funds: alice has 30
pay carol 30: alice has 0
3 accounts hold 100 of 100 deposited; 2 transfers, 1 dead letters, 0 faults
`
	var out strings.Builder
	if err := run("", &out); err != nil || out.String() != want {
		t.Errorf("%v; got\n%swant\n%s", err, &out, want)
	}
}
