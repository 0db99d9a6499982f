//go:build unix

package main

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// walletsSchema takes the opening balance and the number of accounts.
const walletsSchema = `DROP TABLE IF EXISTS wallets;
CREATE TABLE wallets (key int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0)) WITH (fillfactor = 70);
INSERT INTO wallets SELECT i, %d FROM generate_series(0, %d - 1) i;
ANALYZE wallets;
CREATE OR REPLACE FUNCTION transfer(low int, high int, amount bigint) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
	UPDATE wallets SET balance = balance - amount WHERE key = low;
	UPDATE wallets SET balance = balance + amount WHERE key = high;
END $$`

// redraws stands in for a loop, which pgbench lacks. Less than one transfer in 100,000 goes to its sender.
const redraws = 16

// isolationOf returns the isolation level of a peer, or "" if it is not pgbench. The row locks make a transfer
// correct at both levels, but only the first gives every transaction the guarantee that entities give.
func isolationOf(peer string) string {
	return map[string]string{"pgbench": "serializable", "read-committed": "read committed"}[peer]
}

// sqlSetup is a way to send transfers. In both forms, each takes one round trip and locks in key order.
type sqlSetup struct {
	form        string // "function" or "pipeline"
	connections int
}

func (s sqlSetup) script(d distribution) string {
	script := `\set from ` + d.pgbench + "\n" + `\set to ` + d.pgbench + "\n" +
		strings.Repeat(`\set to CASE WHEN :to = :from THEN `+d.pgbench+" ELSE :to END\n", redraws) + `\set low least(:from, :to)
\set high greatest(:from, :to)
\set amount CASE WHEN :from = :low THEN 1 ELSE -1 END
`
	if s.form == "function" {
		return script + "SELECT transfer(:low, :high, :amount);\n"
	}
	// A pipeline is one implicit transaction.
	return script + `\startpipeline
UPDATE wallets SET balance = balance - :amount WHERE key = :low;
UPDATE wallets SET balance = balance + :amount WHERE key = :high;
\endpipeline
`
}

// measureSQL runs all cases in pgbench.
func (b *transferBench) measureSQL(ctx context.Context, peer string) {
	for _, d := range b.cases {
		cell := transferCell{peer, d.name}
		if _, ok := b.setups[cell]; !ok {
			b.setups[cell] = b.bestSetup(ctx, peer, d)
		}
		s := b.setups[cell]
		r, report := b.transferRows(ctx, peer, d, s, b.o.window)
		count := func(label string) string {
			match := regexp.MustCompile(label + `: (\d+)`).FindStringSubmatch(report)
			if match == nil {
				b.Fatalf("pgbench did not report %q:\n%s", label, report)
			}
			return match[1]
		}
		b.record(cell, r, fmt.Sprintf("%s done, %s retries; %s, connections: %d", count("actually processed"), count("total number of retries"), s.form, s.connections))
	}
}

// bestSetup doubles the connections of each form, until its rate is clearly past its peak.
func (b *transferBench) bestSetup(ctx context.Context, peer string, d distribution) (best sqlSetup) {
	least, most, bestRate := 1, 128, 0.0
	if b.o.quick {
		least, most = 4, 4
	}
	for _, form := range []string{"function", "pipeline"} {
		fmt.Fprintf(b.out, "  %-14s %-8s %s, by connections:", peer, d.name, form)
		for s, peak := (sqlSetup{form, least}), 0.0; s.connections <= most; s.connections *= 2 {
			r, _ := b.transferRows(ctx, peer, d, s, time.Second)
			fmt.Fprintf(b.out, " %d: %.0f/s", s.connections, r.rate)
			if r.rate > bestRate {
				best, bestRate = s, r.rate
			}
			if peak = max(peak, r.rate); s.connections >= 8 && r.rate < 0.7*peak {
				break
			}
		}
		fmt.Fprintln(b.out)
	}
	return best
}

// transferRows runs pgbench on a new table with unlimited retries, and checks the total.
func (b *transferBench) transferRows(ctx context.Context, peer string, d distribution, s sqlSetup, window time.Duration) (r updateRun, report string) {
	b.db.Query(fmt.Sprintf(walletsSchema, openingBalance, entityKeys))
	r, report = b.runPgbench(ctx, s.script(d), isolationOf(peer), s.connections, window, "--max-tries=0")
	if drift := b.db.Query(fmt.Sprintf("SELECT sum(balance - %d)::text FROM wallets", openingBalance)); drift != "0" {
		b.Fatalf("the total of the rows has changed by %s", drift)
	}
	return r, report
}
