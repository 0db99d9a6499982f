# Run with `make lint`. CONTRIBUTING.md explains the rules.
version: "2"

run:
  build-tags: [process, long]
  relative-path-mode: cfg
  allow-parallel-runners: true

output:
  formats:
    text:
      print-issued-lines: false

issues:
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable: [gofumpt]

linters:
  default: none
  enable: [depguard, forbidigo, funlen, gochecknoinits, govet, revive, staticcheck, unused]

  settings:
    funlen:
      lines: 60
      statements: -1
      ignore-comments: false

    revive:
      rules:
        - name: exported
          arguments: [disable-stuttering-check]
        - name: package-comments
        - name: file-length-limit
          arguments: [{max: 400}]

    staticcheck:
      # The defaults of the standalone tool.
      checks: [all, -QF*, -SA9003, -ST1000, -ST1003, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]

    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^net\.(Listen(Config|Packet|TCP|UDP|IP|Unix\w*|MulticastUDP)?|Dial\w*|Lookup\w+|Resolve\w+|DefaultResolver|File\w+)$
          msg: sockets and DNS go through transport.Network
        - pattern: ^tls\.(Dial\w*|Listen)$
          msg: sockets and DNS go through transport.Network
        - pattern: ^rand\.(N|Int\w*|Uint\w*|\w*Float\d+|Perm|Shuffle)$
          pkg: ^math/rand/v2$
          msg: use a source seeded from the configuration
        - pattern: ^time\.(Now|Since|Until|Sleep|After|AfterFunc|Tick|NewTimer|NewTicker)$
          msg: codecs do not read the clock
        - pattern: ^(fmt\.Print\w*|log\.((Print|Fatal|Panic|Set)\w*|Output|Writer|Default)|os\.Exit)$
          msg: libraries return errors and use the logger from the configuration
        - pattern: ^zerolog\.SetGlobalLevel$
          msg: set the level on the logger

    depguard:
      rules:
        # Layers. A package imports only its own layer and lower ones; tests are exempt.
        #
        #   6  cmd
        #   5  sim, entity/entitytest
        #   4  entity, workflow, queue, entity/store/builtin, gateway, prom, telemetry, internal/entities, internal/storage/{monitor,backup}
        #   3  node, node/client
        #   2  membership, admin, node/internal, the rest of internal
        #   1  certs, router, rpc, store, transport, internal/{base,call,codec}
        #
        # The rules add up: each one covers a layer and all layers below it. The compiler already
        # keeps cmd private.
        layers-1-to-4:
          files:
            - $all
            - "!${base-path}/sim/**"
            - "!${base-path}/entity/entitytest/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/internal/cmd/**"
            - "!${base-path}/examples/**"
            - "!${base-path}/entity/examples/**"
            - "!${base-path}/internal/demo/**"
            - "!${base-path}/bench/**"
            - "!${base-path}/internal/checks/**"
            - "!${base-path}/tests/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/sim, desc: it is in a higher layer}
        layers-1-to-3:
          files:
            - "${base-path}/transport/certs/**"
            - "${base-path}/router/**"
            - "${base-path}/rpc/**"
            - "${base-path}/entity/store/**"
            - "${base-path}/transport/**"
            - "${base-path}/membership/**"
            - "${base-path}/node/admin/**"
            - "${base-path}/node/**"
            - "${base-path}/internal/**"
            - "!${base-path}/internal/cmd/**"
            - "!${base-path}/internal/demo/**"
            - "!${base-path}/internal/checks/**"
            - "!${base-path}/tests/**"
            - "!${base-path}/internal/entities/**"
            - "!${base-path}/internal/entityclient/**"
            - "!${base-path}/internal/storage/monitor/**"
            - "!${base-path}/internal/storage/backup/**"
            - "!${base-path}/entity/store/builtin/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/entity, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/entity/workflow, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/entity/queue, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/gateway, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/node/prom, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/node/telemetry, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/internal/entities, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/internal/storage/monitor, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/internal/storage/backup, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/entity/store/builtin, desc: it is in a higher layer}
        layers-1-to-2:
          files:
            - "${base-path}/transport/certs/**"
            - "${base-path}/router/**"
            - "${base-path}/rpc/**"
            - "${base-path}/entity/store/**"
            - "${base-path}/transport/**"
            - "${base-path}/membership/**"
            - "${base-path}/node/admin/**"
            - "${base-path}/node/internal/**"
            - "${base-path}/internal/**"
            - "!${base-path}/internal/cmd/**"
            - "!${base-path}/internal/demo/**"
            - "!${base-path}/internal/checks/**"
            - "!${base-path}/tests/**"
            - "!${base-path}/internal/entities/**"
            - "!${base-path}/internal/entityclient/**"
            - "!${base-path}/internal/storage/monitor/**"
            - "!${base-path}/internal/storage/backup/**"
            - "!${base-path}/entity/store/builtin/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/node$, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/node/client, desc: it is in a higher layer}
        layer-1:
          files:
            - "${base-path}/transport/certs/**"
            - "${base-path}/router/**"
            - "${base-path}/rpc/**"
            - "${base-path}/entity/store/**"
            - "${base-path}/transport/**"
            - "${base-path}/internal/base/**"
            - "${base-path}/internal/codec/**"
            - "${base-path}/internal/call/**"
            - "!${base-path}/entity/store/builtin/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/membership, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/node/admin, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/internal/control, desc: it is in a higher layer}
        # Within node: routing (with journal, announce and join), handoff, server, caller, from the bottom up.
        node-routing:
          files:
            - "${base-path}/node/internal/journal/**"
            - "${base-path}/node/internal/routing/**"
            - "${base-path}/node/internal/announce/**"
            - "${base-path}/node/internal/join/**"
            - "!$test"
          deny:
            - &handoff {pkg: github.com/meshnode/meshnode/node/internal/handoff, desc: it is in a higher layer}
            - &server {pkg: github.com/meshnode/meshnode/node/internal/server, desc: it is in a higher layer}
            - &caller {pkg: github.com/meshnode/meshnode/node/internal/caller, desc: it is in a higher layer}
        node-handoff:
          files:
            - "${base-path}/node/internal/handoff/**"
            - "!$test"
          deny:
            - *server
            - *caller
        node-server:
          files:
            - "${base-path}/node/internal/server/**"
            - "!$test"
          deny:
            - *caller
        # Within internal/entities, from the bottom up. These rules add up too. Its package comment describes the folders.
        entities-up-to-entityrpc:
          files:
            - "${base-path}/internal/entityclient/entityrpc/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities, desc: it is in a higher layer}
        entities-up-to-access:
          files:
            - "${base-path}/internal/entities/access/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities/messages, desc: it is in a higher layer}
        entities-up-to-messages:
          files:
            - "${base-path}/internal/entities/{access,messages}/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities/search, desc: it is in a higher layer}
        entities-up-to-search:
          files:
            - "${base-path}/internal/entities/{access,messages,search}/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities/realtime, desc: it is in a higher layer}
        entities-up-to-realtime:
          files:
            - "${base-path}/internal/entities/{access,messages,search,realtime}/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities/maintenance, desc: it is in a higher layer}
        entities-up-to-maintenance:
          files:
            - "${base-path}/internal/entities/{access,messages,search,realtime,maintenance}/**"
            - "!$test"
          list-mode: lax
          allow:
            - github.com/meshnode/meshnode/internal/entityclient/workflowrpc # It only declares, and operators count and list runs.
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities$, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/internal/entities/workflows, desc: it is in a higher layer}
            - {pkg: github.com/meshnode/meshnode/internal/entities/apps, desc: it is in a higher layer}
        entities-workflows:
          files:
            - "${base-path}/internal/entities/workflows/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities/apps, desc: it is in a higher layer}
        # Not even the kernel's tests may use a feature.
        entities-kernel:
          files:
            - "${base-path}/internal/entities/kernel/**"
          list-mode: lax
          allow:
            - github.com/meshnode/meshnode/internal/entities/kernel
            - github.com/meshnode/meshnode/internal/entityclient/entityrpc
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/entities, desc: a feature takes part through runtime.Hooks}
            - {pkg: github.com/meshnode/meshnode/entity$, desc: it wires all features}
        # The mesh, with package sim, knows nothing of the layer above.
        mesh:
          files:
            - "${base-path}/{membership,node,router,rpc,transport,internal/control,internal/traffic}/**"
            - "${base-path}/sim/*.go"
            - "!$test"
          list-mode: lax
          allow:
            - github.com/meshnode/meshnode/internal/disk
          deny:
            - {pkg: github.com/meshnode/meshnode/entity, desc: the mesh offers it extension.Layer and extension.Registers}
            - {pkg: github.com/meshnode/meshnode/entity/workflow, desc: the mesh offers it extension.Layer and extension.Registers}
            - {pkg: github.com/meshnode/meshnode/entity/queue, desc: the mesh offers it extension.Layer and extension.Registers}
            - {pkg: github.com/meshnode/meshnode/entity/store, desc: the mesh offers it extension.Layer and extension.Registers}
            - {pkg: github.com/meshnode/meshnode/internal/entities, desc: the mesh offers it extension.Layer and extension.Registers}
            - {pkg: github.com/meshnode/meshnode/internal/storage, desc: the mesh offers it extension.Layer and extension.Registers}
        transport:
          files:
            - "${base-path}/transport/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/rpc, desc: the transport carries opaque frames}
            - {pkg: github.com/meshnode/meshnode/router, desc: the transport carries opaque frames}
        # Only these constructors reach inside a node. All other code gets arguments from them.
        node-internals:
          files:
            - $all
            - "!${base-path}/node/**"
            - "!${base-path}/entity/node.go"
            - "!${base-path}/internal/entityclient/blocks/blocks.go"
            - "!${base-path}/internal/storage/agreement/storage.go"
            - "!${base-path}/gateway/gateway.go"
            - "!${base-path}/node/prom/*.go"
            - "!${base-path}/sim/control.go"
            - "!${base-path}/entity/store/builtin/builtin.go"
            - "!${base-path}/internal/cmd/runcmd/wiring.go"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/control/extension, desc: take what you need from the node as an argument}
        call-state:
          files:
            - $all
            - "!${base-path}/rpc/**"
            - "!${base-path}/node/**"
            - "!${base-path}/internal/call/**"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/call/rpcstate, desc: "use the accessors of rpc.Spec, or internal/call/inbound and outbound"}
        memberlist:
          files:
            - $all
            - "!${base-path}/membership/internal/swim/**"
            - "!${base-path}/bench/**"
            - "!$test"
          deny:
            - {pkg: github.com/hashicorp/memberlist, desc: only the adapter membership/internal/swim may use it}
        postgres:
          files:
            - $all
            - "!${base-path}/entity/store/postgres/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/internal/cmd/**"
            - "!${base-path}/examples/**"
            - "!${base-path}/entity/examples/**"
            - "!${base-path}/internal/demo/**"
            - "!${base-path}/bench/**"
            - "!${base-path}/internal/checks/**"
            - "!${base-path}/tests/**"
            - "!$test"
          deny:
            - {pkg: github.com/jackc, desc: only entity/store/postgres may use the driver}
            - {pkg: github.com/meshnode/meshnode/entity/store/postgres, desc: libraries take a store.Store}
        mongodb:
          files:
            - $all
            - "!${base-path}/entity/store/mongodb/**"
            - "!${base-path}/cmd/**"
            - "!${base-path}/internal/cmd/**"
            - "!${base-path}/examples/**"
            - "!${base-path}/entity/examples/**"
            - "!${base-path}/internal/demo/**"
            - "!${base-path}/bench/**"
            - "!${base-path}/internal/checks/**"
            - "!${base-path}/tests/**"
            - "!$test"
          deny:
            - {pkg: go.mongodb.org, desc: only entity/store/mongodb may use the driver}
            - {pkg: github.com/meshnode/meshnode/entity/store/mongodb, desc: libraries take a store.Store}
        raft:
          files:
            - $all
            - "!${base-path}/entity/store/builtin/internal/**"
            - "!${base-path}/bench/**"
            - "!$test"
          deny:
            - {pkg: go.etcd.io, desc: only the internal packages of entity/store/builtin may use Raft and bbolt}
        test-support:
          files:
            - $all
            - "!${base-path}/internal/checks/**"
            - "!${base-path}/tests/**"
            - "!${base-path}/internal/cmd/clitest/**"
            - "!${base-path}/examples/**"
            - "!${base-path}/entity/examples/**"
            - "!${base-path}/internal/demo/**"
            - "!${base-path}/bench/**"
            - "!$test"
          deny:
            - {pkg: github.com/meshnode/meshnode/internal/checks, desc: product code must not import test support or examples}
            - {pkg: github.com/meshnode/meshnode/tests, desc: product code must not import test support or examples}
            - {pkg: github.com/meshnode/meshnode/examples, desc: product code must not import test support or examples}
        no-io:
          files:
            - "${base-path}/router/**"
            - "${base-path}/rpc/**"
            - "${base-path}/node/telemetry/**"
            - "${base-path}/transport/wire/**"
            - "${base-path}/internal/codec/**"
            - "${base-path}/internal/traffic/**"
            - "${base-path}/internal/base/workerpool/**"
            - "${base-path}/sim/report/**"
            - "!$test"
          deny:
            - {pkg: net$, desc: this package does no I/O}
            - {pkg: net/http, desc: this package does no I/O}
            - {pkg: crypto/tls, desc: this package does no I/O}
            - {pkg: os, desc: this package does no I/O}
            - {pkg: syscall, desc: this package does no I/O}
        router:
          files:
            - "${base-path}/router/**"
            - "!$test"
          deny:
            - {pkg: time, desc: routing tables must be identical on every node}
            - {pkg: runtime, desc: routing tables must be identical on every node}
        everywhere:
          files:
            - $all
            - "!$test"
          deny:
            - {pkg: math/rand$, desc: use a seeded source from math/rand/v2}
            - {pkg: github.com/rs/zerolog/log, desc: use the logger from the configuration}

  exclusions:
    rules:
      - path: _test\.go$
        linters: [forbidigo, funlen, gochecknoinits]
      # Only packages for users must document every exported name.
      - path: (^|/)internal/|^(entity/)?examples/|^sim/\w+/|^membership/(gossip|member)/|^transport/(callctx|connlimit|mux|pipe|portmux|sequencer|wire)/
        text: "^exported:"
      # Package sockets implements transport.Network.
      - path: ^(transport/sockets|internal/checks|tests|bench)/
        text: go through transport\.Network
      # Real processes cannot be replayed anyway.
      - path: ^tests/
        text: use a source seeded
      # Unix sockets do not cross the network.
      - path: ^(internal/)?cmd/
        source: net\.\w+\("unix(gram)?"
        text: go through transport\.Network
      - path-except: ^(transport/wire|internal/codec/pack)/
        text: codecs do not read the clock
      - path: ^(cmd|internal/cmd|internal/demo|examples|entity/examples|bench|tools|internal/checks|tests|sim/exact/simulator)/
        text: libraries return errors
      # Packages rpcstate and extension use these embedded fields through their promoted methods.
      - path: ^(rpc|node)/
        text: (field|type) ((spec|call|error|info|handler)State|extensible) is unused
