package archtest

import "slices"

// Rules are the rules that [Check] enforces. A package is named by its folder, such as "node"
// or "cmd/meshnode". A pattern may end in "/...", which means the folder itself and everything
// below it.
//
// Fields extends Public: fields and interface methods need a comment too, or a mention in the
// comment of their type. It is off for this repository, because units and ranges matter, while
// repeating a name does not help.
type Rules struct {
	Module      string         // import path of the root module
	Packages    map[string]Row // by package of the root module, or by pattern; the longest match wins
	TestLibs    []string       // modules, and packages of this one, that any test may import
	Bans        []Ban          // banned identifiers of other packages
	Pure        []string       // packages that must not start goroutines
	Public      []string       // packages where every exported name needs a comment
	Virtual     []string       // packages that run the functions given to them in virtual time, where a test may sleep
	Fields      bool           // fields and interface methods of public packages need a comment too
	BadNames    []string       // words that a package name may not contain
	MaxLines    int            // length of the longest Go file, in lines
	MaxFields   int            // of a struct
	MaxFunction int            // length of a function outside tests, in lines
	MaxColumns  int            // width of a comment
	Unused      bool           // whether rows may allow only what is imported
	Exceptions  []Exception
}

// Row lists what one package may import. It may import all of the standard library except Forbid.
type Row struct {
	Internal []string // packages of this module
	External []string // external modules or packages, including everything below them
	Forbid   []string // packages of the standard library; "net" covers only net, "net/..." also everything below it
	Tests    []string // what its tests may import in addition: packages of this module or external ones
}

// Ban forbids identifiers of an imported package. It does not apply to tests.
type Ban struct {
	Import string
	Names  []string // "Dial" is one name, "Dial*" every name with that prefix, "*" every name
	Except []string // names that are still allowed
	In     []string // packages that the ban applies to; empty means all
	NotIn  []string // packages that the ban does not apply to
	Why    string
}

// Exception allows one problem. An exception that no longer matches anything is itself a problem.
type Exception struct {
	Rule, File, Name string // as in [Problem]
	Why              string
}

// House returns the rules of this repository. If you add a package or a dependency, add it here.
// The change is then reviewed as a change of the architecture.
func House() Rules {
	return Rules{
		Module:   "github.com/meshnode/meshnode",
		Packages: housePackages(),
		TestLibs: []string{"go.uber.org/goleak", "pgregory.net/rapid", "internal/checks/testkit", "internal/simulation/simtime", "internal/testcluster"},
		Bans:     houseBans(),
		Pure:     []string{"router/...", "internal/codec/wire", "internal/codec/pack", "internal/traffic/budget", "internal/metrics", "internal/traffic/admission"},
		Public: []string{
			"certs", "transport", "rpc", "router", "membership", "node", "gateway", "entity", "entity/durable", "telemetry",
			"outbox", "sim", "sim/scenario", "sim/report",
		},
		Virtual: []string{
			"testing/synctest", "github.com/meshnode/meshnode/sim", "github.com/meshnode/meshnode/internal/simulation/simtime",
			"github.com/meshnode/meshnode/internal/testcluster",
		},
		BadNames: []string{"util", "common", "helper", "manager"},
		MaxLines: 400, MaxFields: 20, MaxFunction: 60, MaxColumns: 100, Unused: true,
		Exceptions: slices.Concat(oversized(), seams(), []Exception{
			{Rule: "global", File: "internal/simulation/simtime/race_on.go", Name: "bubbles", Why: "the number of processors belongs to the process"},
			{Rule: "use", File: "cmd/meshnode/socket.go", Name: "net.DialTimeout", Why: "a Unix socket is on no network"},
			{Rule: "use", File: "cmd/meshnode/socket.go", Name: "net.Listen", Why: "a Unix socket is on no network"},
		}),
	}
}

// seams lists where packages of this repository reach into each other through public types. The
// documentation of each says that programs leave it zero.
func seams() []Exception {
	const simulator, durable = "for the simulator alone", "for queues of durable calls alone"
	return []Exception{
		{Rule: "surface", File: "membership/config.go", Name: "Bugs", Why: simulator},
		{Rule: "surface", File: "node/config.go", Name: "Hooks", Why: simulator},
		{Rule: "surface", File: "sim/config.go", Name: "Bugs", Why: simulator},
		{Rule: "surface", File: "rpc/call.go", Name: "Effect", Why: durable},
		{Rule: "surface", File: "rpc/call.go", Name: "CrashWatch", Why: durable},
		{Rule: "surface", File: "rpc/interceptor.go", Name: "Effect", Why: durable},
		{Rule: "surface", File: "rpc/interceptor.go", Name: "Internal", Why: "so that no program implements it"},
	}
}

// oversized lists the structs and functions that are larger than the rules allow, because cutting
// them would help nobody.
func oversized() []Exception {
	const flat = "a table: its rows belong together"
	return []Exception{
		{Rule: "fields", File: "bench/scaling_sim.go", Name: "simRow", Why: flat},
		{Rule: "fields", File: "internal/codec/pack/json_test.go", Name: "omitAll", Why: flat},
		{Rule: "function", File: "internal/checks/archtest/rules.go", Name: "housePackages", Why: flat},
	}
}

func housePackages() map[string]Row {
	const (
		zerolog    = "github.com/rs/zerolog"
		msgpack    = "github.com/vmihailenco/msgpack/v5"
		memberlist = "github.com/hashicorp/memberlist"
		xxhash     = "github.com/cespare/xxhash/v2"
		cobra      = "github.com/spf13/cobra"
		pflag      = "github.com/spf13/pflag"
		term       = "golang.org/x/term"
		compress   = "github.com/klauspost/compress"
		wazero     = "github.com/tetratelabs/wazero"
		flock      = "github.com/gofrs/flock"
		yaml       = "github.com/goccy/go-yaml"
		bbolt      = "go.etcd.io/bbolt"
		prometheus = "github.com/prometheus/client_golang"
		otel       = "go.opentelemetry.io/otel"
	)
	sockets := []string{"net", "net/http/...", "net/rpc/...", "net/smtp", "crypto/tls", "os", "os/...", "syscall"}
	clocks := []string{"time", "sync/...", "runtime"}

	return map[string]Row{
		"internal/codec/wire": {Forbid: sockets, Tests: []string{msgpack}},
		"internal/codec/pack": {Internal: []string{"internal/codec/wire"}, Forbid: append([]string{"runtime"}, sockets...), Tests: []string{msgpack}},
		"certs":               {Forbid: []string{"net", "net/http/...", "net/rpc/...", "net/smtp"}},
		"transport":           {Internal: []string{"internal/mesh"}, External: []string{zerolog}},
		"internal/repeats":    {External: []string{zerolog}, Forbid: sockets},
		"internal/mesh":       {Internal: []string{"internal/codec/wire", "internal/repeats", "certs"}, External: []string{zerolog}, Tests: []string{"internal/simulation/simnet"}},
		"rpc": {
			Internal: []string{"internal/codec/wire", "internal/codec/pack", "internal/execution"}, External: []string{msgpack}, Forbid: sockets,
			Tests: []string{"node"}, // of the examples
		},
		"internal/execution": {Forbid: append([]string{"time"}, sockets...)},
		"internal/pause":     {Forbid: sockets},
		"internal/dispatch":  {Internal: []string{"rpc", "internal/codec/wire", "internal/execution"}, Forbid: sockets},
		"internal/codec/mprpc": {
			Internal: []string{"internal/codec/wire", "internal/repeats", "rpc", "internal/mesh", "internal/dispatch", "internal/execution"}, External: []string{zerolog},
			Forbid: []string{"net/http/...", "net/rpc/...", "crypto/tls", "os/exec"},
			Tests:  []string{msgpack},
		},
		"internal/traffic/admission": {Forbid: append([]string{"runtime"}, sockets...)},
		"internal/traffic/budget":    {Forbid: append([]string{"runtime"}, sockets...)},
		"internal/metrics": {
			External: []string{prometheus, "github.com/prometheus/client_model", "github.com/prometheus/common"}, Forbid: append([]string{"runtime"}, sockets...),
		},
		"internal/codec/compress": {External: []string{compress}, Forbid: sockets},
		"internal/storage/statestore": {
			Internal: []string{"internal/storage/disk"},
			External: []string{bbolt},
			Forbid:   []string{"net", "net/http/...", "net/rpc/...", "net/smtp", "crypto/tls", "os/exec", "os/signal"},
		},
		"router":                   {External: []string{xxhash}, Forbid: append([]string{"time", "runtime"}, sockets...)},
		"internal/traffic/balance": {Forbid: append([]string{"sync", "runtime"}, sockets...)},
		"internal/traffic/outlier": {Forbid: append([]string{"runtime"}, sockets...)},
		"membership":               {Internal: []string{"internal/pause", "internal/codec/wire", "internal/mesh", "transport", "internal/simulation/faultinject"}, External: []string{memberlist, msgpack, zerolog}},
		"node/internal/handoff":    {Internal: []string{"rpc", "router", "internal/pause"}, External: []string{"github.com/rs/zerolog"}},
		"node": {
			Internal: []string{"node/internal/handoff", "internal/pause", "internal/repeats", "rpc", "internal/dispatch", "internal/execution", "router", "internal/traffic/balance", "internal/traffic/outlier", "membership", "transport", "internal/mesh", "internal/traffic/admission", "internal/traffic/budget", "internal/codec/compress", "internal/metrics", "internal/codec/mprpc", "internal/simulation/simhook"},
			External: []string{zerolog, msgpack, prometheus},
			Tests:    []string{"internal/simulation/simnet"},
		},
		"entity": {
			Internal: []string{"node", "rpc", "internal/dispatch", "internal/execution", "internal/metrics", "internal/repeats"},
			External: []string{zerolog},
			Forbid:   []string{"net", "net/http/...", "net/rpc/...", "crypto/tls", "os/exec", "os/signal"},
			Tests:    []string{"sim", "membership", "router"},
		},
		"entity/durable": {Internal: []string{"entity", "outbox", "rpc"}, Tests: []string{"node", "membership"}},
		"gateway": {
			Internal: []string{"node", "rpc", "membership", "certs", "internal/codec/jsonpack", "internal/codec/wire", "internal/metrics", "internal/console", "internal/overview", "internal/pause", "internal/repeats"},
			External: []string{zerolog, "github.com/coder/websocket", prometheus}, Forbid: []string{"os/exec", "net/http/pprof"},
			Tests: []string{"outbox", "github.com/google/jsonschema-go"},
		},
		"telemetry": {
			Internal: []string{"rpc"}, External: []string{otel, zerolog}, Forbid: sockets, Tests: []string{"node", "membership"},
		},
		"internal/console":        {Forbid: []string{"os", "os/...", "syscall"}},
		"internal/overview":       {Internal: []string{"node", "rpc", "internal/dispatch"}, Forbid: sockets, Tests: []string{"membership"}},
		"internal/codec/jsonpack": {Internal: []string{"rpc"}, External: []string{msgpack}, Forbid: sockets},
		"cmd/meshnode/...": {
			Internal: []string{"gateway", "internal/codec/jsonpack", "internal/overview", "node", "rpc", "router", "membership", "transport", "internal/mesh", "certs", "sim/scenario", "sim/report", "internal/simulation/exact", "cmd/meshnode/internal/datadir", "outbox", "telemetry", "internal/repeats", "cmd/meshnode/..."},
			External: []string{cobra, pflag, zerolog, term, prometheus, otel, "go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"},
			Tests:    []string{"entity"},
		},
		"internal/simulation/exact":             {External: []string{wazero}, Forbid: []string{"net", "net/http/...", "net/rpc/...", "crypto/tls"}},
		"internal/simulation/exact/sockaddr":    {},
		"internal/simulation/exact/embed":       {Internal: []string{"internal/simulation/exact"}},
		"internal/simulation/exact/simulator":   {Internal: []string{"sim/scenario"}},
		"internal/checks/proctest":              {Internal: []string{"entity", "node", "rpc", "membership"}, Tests: []string{"outbox", "sim", "github.com/coder/websocket", "golang.org/x/sys"}},
		"internal/checks/proctest/entityworker": {Internal: []string{"entity", "entity/durable", "node", "outbox", "rpc", "membership"}, External: []string{zerolog}},
		"internal/checks/proctest/worker":       {Internal: []string{"node", "rpc", "membership"}, External: []string{zerolog}},
		"internal/checks/proctest/bankworker": {
			Internal: []string{"node", "outbox", "router", "rpc", "membership", "examples/transfer/bank", "internal/pause"}, External: []string{zerolog},
		},
		"cmd/meshnode/internal/sidecar": {
			Internal: []string{"gateway", "internal/codec/jsonpack", "internal/codec/wire", "internal/pause", "node", "rpc", "transport", "cmd/meshnode/internal/socket"}, External: []string{zerolog, "golang.org/x/sys"},
			Tests: []string{"internal/simulation/simnet"},
		},
		"cmd/meshnode/internal/proxy": {
			Internal: []string{"cmd/meshnode/internal/sidecar", "cmd/meshnode/internal/socket", "cmd/meshnode/internal/http1", "internal/metrics", "internal/pause", "membership", "node", "router", "rpc"}, External: []string{zerolog}, Forbid: []string{"os/exec"},
		},
		"cmd/meshnode/internal/http1":     {Forbid: []string{"net", "os", "os/...", "sync", "time"}},
		"cmd/meshnode/internal/socket":    {External: []string{"golang.org/x/sys"}},
		"cmd/meshnode/internal/datadir":   {Internal: []string{"internal/storage/disk"}, Forbid: []string{"net", "net/http/...", "net/rpc/...", "crypto/tls", "os/exec"}},
		"internal/simulation/faultinject": {Forbid: append(clocks, sockets...)},
		"internal/simulation/simhook":     {Internal: []string{"router", "internal/simulation/faultinject"}, Forbid: append([]string{"time", "runtime"}, sockets...)},
		"internal/simulation/simtime":     {Forbid: sockets},
		"internal/simulation/simnet":      {Internal: []string{"internal/pause"}, Forbid: []string{"net/http/...", "net/rpc/...", "net/smtp", "crypto/tls", "os/exec", "os/signal"}},
		"outbox": {
			Internal: []string{"node", "rpc", "internal/dispatch", "internal/execution", "internal/metrics", "internal/repeats", "internal/storage/disk", "internal/storage/statestore", "internal/storage/wal"},
			External: []string{zerolog},
			Forbid:   []string{"net", "net/http/...", "net/rpc/...", "crypto/tls", "os/exec", "os/signal"},
			Tests:    []string{"membership", "router", "internal/storage/disk/faulty"},
		},
		"sim": {
			Internal: []string{"node", "rpc", "internal/dispatch", "internal/execution", "router", "membership", "internal/simulation/faultinject", "internal/simulation/simhook", "internal/simulation/simnet", "internal/simulation/simtime"},
			External: []string{zerolog},
			Forbid:   []string{"net", "net/http/...", "net/rpc/...", "crypto/tls", "os/exec"},
			Tests:    []string{"outbox"},
		},
		"internal/testcluster": {
			Internal: []string{"membership", "router", "transport", "internal/checks/testkit", "internal/simulation/simnet", "internal/simulation/simtime"},
			External: []string{zerolog},
			Tests:    []string{"node", "rpc"},
		},
		"sim/scenario": {
			Internal: []string{"internal/pause", "sim", "entity", "node", "rpc", "router", "membership", "internal/simulation/faultinject", "internal/simulation/simtime"},
			External: []string{yaml, zerolog},
			Forbid:   []string{"net", "net/http/...", "net/rpc/...", "crypto/tls", "os/exec"},
		},
		"sim/report":                   {Internal: []string{"sim/scenario"}, Forbid: sockets},
		"internal/storage/disk":        {External: []string{flock}, Forbid: []string{"net", "net/...", "crypto/tls", "os/exec", "os/signal"}},
		"internal/storage/disk/faulty": {Internal: []string{"internal/storage/disk"}, Forbid: []string{"net", "net/...", "crypto/tls", "os/exec", "os/signal", "time"}},
		"internal/storage/wal":         {Internal: []string{"internal/storage/disk"}, Tests: []string{"internal/storage/disk/faulty"}, Forbid: []string{"net", "net/...", "crypto/tls", "os/exec", "os/signal"}},
		"internal/checks/archtest":     {},
		"internal/checks/testkit":      {External: []string{"go.uber.org/goleak"}},
		"examples/...":                 {Internal: []string{"entity", "node", "outbox", "rpc", "examples/transfer/bank"}, External: []string{flock}, Tests: []string{"sim"}},
	}
}

func houseBans() []Ban {
	const seam = "every socket and every name look-up goes through transport.Network"
	const logger = "a library writes to the zerolog.Logger it was given"
	programs := []string{"cmd/...", "examples/...", "bench/...", "internal/checks/proctest/worker", "internal/checks/proctest/bankworker", "internal/checks/proctest/entityworker", "internal/simulation/exact/embed", "internal/simulation/exact/simulator"}
	seams := []string{"internal/mesh", "internal/checks/proctest", "bench/..."}
	return []Ban{
		{Import: "net", NotIn: seams, Why: seam, Names: []string{
			"Listen*", "Dial*", "Lookup*", "Resolve*", "Resolver", "DefaultResolver", "FileConn", "FileListener",
		}, Except: []string{"Listener"}},
		{Import: "crypto/tls", NotIn: seams, Why: seam, Names: []string{"Dial*", "Listen"}},
		{
			Import: "time", In: []string{"internal/codec/wire", "internal/codec/pack"}, Why: "a pure package has no clock of its own",
			Names: []string{"Now", "Since", "Until", "Sleep", "After*", "Tick", "NewTimer", "NewTicker"},
		},
		{Import: "math/rand", Names: []string{"*"}, Why: "use a seeded source of math/rand/v2"},
		{
			Import: "math/rand/v2", Names: []string{"*"}, Why: "use a source seeded from the configuration",
			Except: []string{"New", "NewPCG", "NewChaCha8", "NewZipf", "Rand", "Source", "PCG", "ChaCha8", "Zipf"},
		},
		{Import: "github.com/rs/zerolog/log", Names: []string{"*"}, Why: logger},
		{Import: "github.com/rs/zerolog", Names: []string{"SetGlobalLevel"}, Why: logger},
		{Import: "log", NotIn: programs, Why: logger, Names: []string{
			"Print*", "Fatal*", "Panic*", "Set*", "Output", "Writer", "Default",
		}},
		{Import: "fmt", NotIn: programs, Names: []string{"Print", "Printf", "Println"}, Why: logger},
		{Import: "os", NotIn: programs, Names: []string{"Exit"}, Why: "return an error; only a program ends a process"},
	}
}
