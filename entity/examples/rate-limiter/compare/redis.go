package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"strconv"
	"time"

	"github.com/redis/rueidis"

	"github.com/meshnode/meshnode/entity/examples/rate-limiter/limiter"
	"github.com/meshnode/meshnode/internal/base/freeport"
)

// takeScript is the handler of package limiter in Lua.
var takeScript = rueidis.NewLuaScript(`
local burst, interval, clock = tonumber(ARGV[1]), tonumber(ARGV[2]), redis.call('TIME')
local now = clock[1] * 1000000 + clock[2]
local full_at = math.max(tonumber(redis.call('GET', KEYS[1])) or 0, now) + interval
if full_at - now > burst * interval then return 0 end
redis.call('SET', KEYS[1], full_at, 'EX', '3600')
return 1`)

// withRedis runs a temporary Redis server on a free loopback port until use returns.
func withRedis(ctx context.Context, args []string, use func(decider) error) error {
	var reserved freeport.Set
	defer reserved.Release()
	free, err := reserved.Reserve(ctx)
	if err != nil {
		return err
	}
	addr := free.String()
	host, port, _ := net.SplitHostPort(addr)
	server := exec.Command("redis-server", append(args, "--bind", host, "--port", port, "--save", "")...)
	if server.Dir, err = os.MkdirTemp("", "meshnode-redis-"); err != nil {
		return err
	}
	defer os.RemoveAll(server.Dir)
	if err := server.Start(); err != nil {
		return fmt.Errorf(`%w: install the Debian package "redis-server"`, err)
	}
	defer func() {
		_ = server.Process.Kill()
		_ = server.Wait()
	}()
	client, err := dialRedis(addr)
	if err != nil {
		return err
	}
	defer client.Close()
	return use(func(key string, limit limiter.Limit) (bool, error) {
		argv := []string{strconv.FormatInt(limit.Burst, 10), strconv.FormatInt(limit.Interval.Microseconds(), 10)}
		return takeScript.Exec(ctx, client, []string{key}, argv).AsBool()
	})
}

// dialRedis waits for the server. Like meshnode's client, this one pipelines on one connection.
func dialRedis(addr string) (rueidis.Client, error) {
	options := rueidis.ClientOption{InitAddress: []string{addr}, DisableCache: true, PipelineMultiplex: -1}
	for start := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		if client, err := rueidis.NewClient(options); err == nil || time.Since(start) > 30*time.Second {
			return client, err
		}
	}
}
