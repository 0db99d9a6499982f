// Command check verifies the accounts of package bank. It reads the directories of stopped nodes
// and the receipts of clients, and changes nothing:
//
//	go run ./examples/transfer/check [-o json] DIR…
//
// A DIR is a node's directory, or a directory that contains such directories and files named
// "*.receipts". The command checks that
//
//   - the balances add up to the amounts with which the accounts were opened;
//   - each transfer with a receipt was applied once, to both the payer and the receiver, or is a dead
//     letter and was applied to neither;
//   - no transfer was applied that a client saw permanently refused;
//   - no transfer was applied twice or only halfway;
//   - transfers of one client and one payer were applied in the order of their receipts;
//   - every balance is the sum of its journal, which has no gaps;
//   - no call is left to execute, and no partition is held by two nodes.
//
// It reads only the journals of the accounts, which the handlers write. It does not rely on the
// outbox's own record of executed calls.
//
// The exit status is 0 if all checks pass, 1 if any fails, and 2 on a usage or read error.
package main

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
)

func main() {
	output := flag.String("o", "text", "text or json")
	flag.Parse()
	if flag.NArg() == 0 || *output != "text" && *output != "json" {
		fmt.Fprintln(os.Stderr, "usage: check [-o text|json] DIR…")
		os.Exit(2)
	}
	books, err := readAll(flag.Args())
	if err != nil {
		fmt.Fprintln(os.Stderr, "check:", err)
		os.Exit(2)
	}
	report := verify(books)
	if *output == "json" {
		err = json.NewEncoder(os.Stdout).Encode(report)
	} else {
		err = report.print(os.Stdout)
	}
	switch {
	case err != nil:
		fmt.Fprintln(os.Stderr, "check:", err)
		os.Exit(2)
	case !report.OK:
		os.Exit(1)
	}
}

// print writes the report as text.
func (r *report) print(w io.Writer) error {
	verdict := "all is right"
	if !r.OK {
		verdict = "NOT RIGHT"
	}
	_, err := fmt.Fprintf(w, `%s
accounts    %d, in %d partitions of %d nodes
sum         %d; opened with %d
receipts    %d transfers, %d refusals, %d accounts opened; %d lines not finished
applied     %d of them, %d refused, %d expired; %d more without a receipt
`, verdict, r.Accounts, r.Partitions, r.Nodes, r.Sum, r.OpenedWith, r.Transfers, r.Told, r.Opens, r.Torn, r.Applied, r.Refused, r.Expired, r.Unasked)
	for _, kind := range kinds {
		if n := r.Findings[kind]; n > 0 && err == nil {
			_, err = fmt.Fprintf(w, "%-11s %d\n", kind, n)
		}
	}
	for _, line := range r.Examples {
		if err == nil {
			_, err = fmt.Fprintln(w, "  "+line)
		}
	}
	return err
}
