//go:build unix

package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
)

// lightLoadGap is the time between two calls of the whole cluster at light load.
const lightLoadGap = time.Millisecond

// clusterBench compares processes that all call each other. Unlike in a pair, few of their calls share a write.
type clusterBench struct {
	selected *benchkit.Selection
	sizes    []int
	callers  int
	tls      bool
	output   string
}

// clusterResult is one round of one library.
type clusterResult struct {
	Peer      string  `json:"peer"`
	Processes int     `json:"processes"`
	Round     int     `json:"round"`
	Calls     float64 `json:"calls_per_s"`
	Packets   float64 `json:"packets_per_call"` // at light load, including gossip; 0 except on Linux
	CallCPU   float64 `json:"cpu_us_per_call"`  // at light load, of all processes, including gossip
	StartCPU  float64 `json:"start_cpu_s"`      // of all processes, until each knows all others
}

func clusterCommand() *cobra.Command {
	b := &clusterBench{selected: benchkit.SelectAll(benchkit.NamesOf(echoServices(), func(s service) string { return s.name })...)}
	cmd := benchkit.Comparison{
		Name: "cluster", Summary: "Keyed calls among many processes, versus memberlist with grpc-go or arpc",
		Rounds: 3, Window: 5 * time.Second, QuickWindow: 200 * time.Millisecond, Run: b.run,
	}.Command()
	b.selected.AddFlag(cmd, "peers", "the libraries to measure")
	cmd.Flags().IntSliceVar(&b.sizes, "processes", []int{3, 10, 50}, "sizes of the cluster")
	benchkit.SetQuickDefault(cmd, "processes", 3)
	cmd.Flags().IntVar(&b.callers, "callers", 16, "concurrent callers in each process")
	cmd.Flags().BoolVar(&b.tls, "tls", false, "use mutual TLS for calls; meshnode also encrypts its gossip")
	cmd.Flags().StringVarP(&b.output, "output", "o", "text", "text or json")
	return cmd
}

func (b *clusterBench) run(ctx context.Context, o benchkit.Options, stdout, stderr io.Writer) error {
	err := errors.Join(benchkit.CheckOutput(b.output), benchkit.CheckRange("--callers", b.callers, 1, maxEchoCallers))
	for _, size := range b.sizes {
		err = errors.Join(err, benchkit.CheckRange("--processes", size, 2, 200))
	}
	if err != nil {
		return err
	}
	var results []clusterResult
	for round := range o.Rounds {
		for _, size := range b.sizes {
			for i := range b.selected.Names {
				r := clusterResult{Peer: b.selected.Names[(i+round)%len(b.selected.Names)], Processes: size, Round: round + 1}
				fmt.Fprintf(stderr, "round %d of %d: %d processes of %s\n", r.Round, o.Rounds, size, r.Peer)
				if err := b.measure(ctx, o, &r); err != nil {
					return err
				}
				results = append(results, r)
			}
		}
	}
	if b.output == "json" {
		return benchkit.WriteJSON(stdout, results)
	}
	return clusterTable(results).Write(stdout)
}

func clusterTable(results []clusterResult) *benchkit.RangeTable {
	var table benchkit.RangeTable
	for _, r := range results {
		prefix := fmt.Sprintf("%d processes, %s: ", r.Processes, r.Peer)
		table.Add(prefix+"calls/s", r.Calls)
		table.Add(prefix+"CPU µs per call at light load", r.CallCPU)
		table.Add(prefix+"packets per call", r.Packets)
		table.Add(prefix+"CPU seconds to start", r.StartCPU)
		for _, other := range results {
			if r.Peer == meshTypedService.name && other.Peer != r.Peer && other.Round == r.Round && other.Processes == r.Processes {
				table.Add(prefix+"rate / "+other.Peer, r.Calls/other.Calls)
				table.Add(prefix+"CPU per call / "+other.Peer, r.CallCPU/other.CallCPU)
			}
		}
	}
	return &table
}

// measure starts a cluster, and fills in the figures of r.
func (b *clusterBench) measure(ctx context.Context, o benchkit.Options, r *clusterResult) (err error) {
	var with setup
	if b.tls {
		err := with.useTLS(memberNames(r.Processes)...)
		defer os.RemoveAll(with.CertDir)
		if err != nil {
			return err
		}
	}
	var cluster memberProcesses
	defer func() { cluster.stop() }()
	if r.StartCPU, err = cluster.start(ctx, memberConfig{Library: r.Peer, Size: r.Processes, CertDir: with.CertDir}, o.Profile); err != nil {
		return err
	}
	light := memberLoad{Window: 3 * o.Window, Gap: lightLoadGap * time.Duration(r.Processes)}
	if _, err := cluster.apply(light); err != nil { // opens the connections, and lets gossip settle
		return err
	}
	before := loopbackPackets()
	atLight, err := cluster.apply(light)
	if err != nil {
		return err
	}
	calls := atLight.CallsPerSecond * light.Window.Seconds()
	r.Packets = (loopbackPackets() - before) / calls
	r.CallCPU = atLight.CPUSeconds * 1e6 / calls
	saturated, err := cluster.apply(memberLoad{Start: time.Now().Add(o.Window / 2), Window: o.Window, Callers: b.callers})
	r.Calls = saturated.CallsPerSecond
	return err
}

// loopbackPackets counts the packets of all processes on this machine. It returns 0 except on Linux.
func loopbackPackets() float64 {
	text, _ := os.ReadFile("/sys/class/net/lo/statistics/tx_packets")
	packets, _ := strconv.ParseFloat(strings.TrimSpace(string(text)), 64)
	return packets
}

type memberProcess struct {
	cmd     *exec.Cmd
	stdin   io.WriteCloser
	answers *json.Decoder
}

type memberProcesses []memberProcess

func memberNames(count int) (names []string) {
	for i := range count {
		names = append(names, fmt.Sprint("n", i))
	}
	return names
}

// start starts cfg.Size processes with the first as their seed. It returns their CPU seconds until each knows all others.
func (c *memberProcesses) start(ctx context.Context, cfg memberConfig, profileDir string) (float64, error) {
	for _, cfg.Name = range memberNames(cfg.Size) {
		addr, err := c.add(ctx, cfg, profileDir)
		if err != nil {
			return 0, err
		}
		if cfg.Seeds == nil {
			cfg.Seeds = []string{addr}
		}
	}
	return c.sum()
}

// add starts a process, and returns its address once it has joined.
func (c *memberProcesses) add(ctx context.Context, cfg memberConfig, profileDir string) (addr string, _ error) {
	self, selfErr := os.Executable()
	cmd := exec.CommandContext(ctx, self, "cluster-member")
	cmd.Env = append(os.Environ(), profileEnv+"="+profileDir)
	cmd.Stderr = os.Stderr
	stdin, inErr := cmd.StdinPipe()
	stdout, outErr := cmd.StdoutPipe()
	if err := errors.Join(selfErr, inErr, outErr); err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	p := memberProcess{cmd, stdin, json.NewDecoder(stdout)}
	*c = append(*c, p)
	if err := errors.Join(json.NewEncoder(stdin).Encode(cfg), p.answers.Decode(&addr)); err != nil {
		return "", fmt.Errorf("%s did not start: %w", cfg.Name, err)
	}
	return addr, nil
}

// apply runs a load in all processes at once, and returns the sum of their results.
func (c memberProcesses) apply(load memberLoad) (total loadResult, _ error) {
	for _, p := range c {
		if err := json.NewEncoder(p.stdin).Encode(load); err != nil {
			return total, err
		}
	}
	for i, p := range c {
		var r loadResult
		if err := p.answers.Decode(&r); err != nil {
			return total, fmt.Errorf("n%d has failed: %w", i, err)
		}
		total.CallsPerSecond += r.CallsPerSecond
		total.CPUSeconds += r.CPUSeconds
	}
	return total, nil
}

// sum adds the next answers of all processes.
func (c memberProcesses) sum() (total float64, _ error) {
	for i, p := range c {
		var value float64
		if err := p.answers.Decode(&value); err != nil {
			return 0, fmt.Errorf("n%d has failed: %w", i, err)
		}
		total += value
	}
	return total, nil
}

func (c memberProcesses) stop() {
	for _, p := range c {
		_ = p.stdin.Close()
	}
	for _, p := range c {
		_ = p.cmd.Wait() // A failure has ended the measurement already.
	}
}
