//go:build unix

package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/hashicorp/memberlist"
	"github.com/spf13/cobra"

	"github.com/meshnode/meshnode/internal/checks/benchkit"
	"github.com/meshnode/meshnode/node"
	"github.com/meshnode/meshnode/rpc"
)

const (
	clusterBodyBytes = 64
	clusterKeys      = 4096
	joinPoll         = 100 * time.Millisecond
)

// memberConfig is the first message to a process of the cluster. The process replies with its address, and with the CPU seconds of
// its start once it knows all members. It then answers each memberLoad with a loadResult.
type memberConfig struct {
	Library, Name string
	Seeds         []string
	Size          int
	CertDir       string // see setup
	Secret        string // also the key of a bare memberlist
}

type memberLoad struct {
	Start   time.Time // of the window, which is the same for all processes
	Window  time.Duration
	Callers int           // that call as fast as they can
	Gap     time.Duration // if set, there is one call per Gap instead
}

type loadResult struct {
	CallsPerSecond float64
	CPUSeconds     float64
}

// clusterMember is one library's way to find the other processes, and to call the owner of a key.
type clusterMember struct {
	addr    string
	members func() int
	connect func() (Peer, error) // Its callers use random keys.
}

func memberCommand() *cobra.Command {
	return &cobra.Command{Use: "cluster-member", Hidden: true, RunE: func(cmd *cobra.Command, _ []string) error {
		return runMember(cmd.Context(), json.NewDecoder(cmd.InOrStdin()), json.NewEncoder(cmd.OutOrStdout()))
	}}
}

// runMember returns at the end of its input, so that it does not outlive its parent.
func runMember(ctx context.Context, in *json.Decoder, out *json.Encoder) error {
	var cfg memberConfig
	if err := in.Decode(&cfg); err != nil {
		return err
	}
	peer, err := joinCluster(ctx, cfg, out)
	if err != nil {
		return err
	}
	stop, err := startProfile(os.Getenv(profileEnv), cfg.Library+"-calls-"+cfg.Name)
	if err != nil {
		return err
	}
	defer stop()
	for load := (memberLoad{}); in.Decode(&load) == nil; {
		before, _ := benchkit.CPUTime()
		rate, err := load.run(ctx, peer)
		if err != nil {
			return err
		}
		after, _ := benchkit.CPUTime()
		_ = out.Encode(loadResult{rate, (after - before).Seconds()}) // If the parent is gone, the input ends too.
	}
	return nil
}

func joinCluster(ctx context.Context, cfg memberConfig, out *json.Encoder) (Peer, error) {
	stop, err := startProfile(os.Getenv(profileEnv), cfg.Library+"-start-"+cfg.Name)
	if err != nil {
		return nil, err
	}
	defer stop()
	before, _ := benchkit.CPUTime() // All libraries share this binary, and the cost of loading it.
	start := startWithMemberlist
	if cfg.Library == meshTypedService.name {
		start = startWithMesh
	}
	joining, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	m, err := start(joining, cfg)
	if err != nil {
		return nil, err
	}
	_ = out.Encode(m.addr)
	for m.members() < cfg.Size {
		if err := benchkit.Wait(joining, joinPoll); err != nil {
			return nil, err
		}
	}
	after, _ := benchkit.CPUTime()
	_ = out.Encode((after - before).Seconds())
	return m.connect()
}

func (l memberLoad) run(ctx context.Context, peer Peer) (callsPerSecond float64, err error) {
	if l.Gap == 0 {
		s, err := measure(ctx, peer, cell{size: clusterBodyBytes, callers: l.Callers}, timing{warm: time.Until(l.Start), window: l.Window})
		return s.callsPerSecond, err
	}
	call := peer.Caller(bodyOf(clusterBodyBytes, 0))
	calls := 0
	began := time.Now()
	for due := time.Duration(benchkit.RandomIndex(int(l.Gap))); due < l.Window && err == nil; due += l.Gap {
		time.Sleep(due - time.Since(began))
		_, err = call()
		calls++
	}
	return float64(calls) / l.Window.Seconds(), err
}

func randomKey() string { return strconv.Itoa(benchkit.RandomIndex(clusterKeys)) }

func startWithMesh(ctx context.Context, cfg memberConfig) (*clusterMember, error) {
	n, err := startNode(ctx, setup{CertDir: cfg.CertDir, Secret: cfg.Secret}, cfg.Name, cfg.Seeds...)
	if err != nil {
		return nil, err
	}
	return &clusterMember{
		addr:    n.Addr().String(),
		members: func() int { return n.TableOf(meshTyped.Spec().Service()).Len() },
		connect: func() (Peer, error) { return meshRouter{n}, nil },
	}, nil
}

type meshRouter struct{ *node.Node }

// Caller implements Peer.
func (m meshRouter) Caller(body []byte) func() ([]byte, error) {
	req := &Message{Body: body}
	return func() ([]byte, error) {
		reply, err := meshTyped.Call(context.Background(), m.Node, req, rpc.Key(randomKey()))
		if err != nil {
			return nil, err
		}
		return reply.Body, nil
	}
}

// startWithMemberlist starts a library's server, and a memberlist with default settings whose name is that server's address.
func startWithMemberlist(ctx context.Context, cfg memberConfig) (*clusterMember, error) {
	libraries, err := benchkit.Pick(echoServices(), []string{cfg.Library}, func(s service) string { return s.name })
	if err != nil {
		return nil, err
	}
	with := setup{Tuned: true, CertDir: cfg.CertDir} // without tuneRuntime
	config := memberlist.DefaultLANConfig()
	config.BindAddr = "127.0.0.1"
	config.BindPort = 0
	config.LogOutput = io.Discard
	if config.SecretKey, err = base64.StdEncoding.DecodeString(cfg.Secret); err != nil {
		return nil, err
	}
	if config.Name, _, err = libraries[0].serve(ctx, with); err != nil {
		return nil, err
	}
	list, err := memberlist.Create(config)
	if err != nil {
		return nil, err
	}
	if _, err := list.Join(cfg.Seeds); err != nil {
		return nil, err
	}
	return &clusterMember{addr: list.LocalNode().Address(), members: list.NumMembers, connect: func() (Peer, error) {
		var others hashRouter
		for _, m := range list.Members() {
			if m.Name != config.Name {
				peer, err := libraries[0].dial(ctx, with, m.Name)
				if err != nil {
					return nil, fmt.Errorf("dialing %s: %w", m.Name, err)
				}
				others = append(others, peer)
			}
		}
		return others, nil
	}}, nil
}

// hashRouter spreads keys over its peers and its own process, whose calls cost nothing. It has no failover.
type hashRouter []Peer

// Caller implements Peer.
func (r hashRouter) Caller(body []byte) func() ([]byte, error) {
	calls := []func() ([]byte, error){func() ([]byte, error) { return body, nil }}
	for _, peer := range r {
		calls = append(calls, peer.Caller(body))
	}
	return func() ([]byte, error) { return calls[xxhash.Sum64String(randomKey())%uint64(len(calls))]() }
}

// Close implements Peer.
func (r hashRouter) Close() {
	for _, peer := range r {
		peer.Close()
	}
}
