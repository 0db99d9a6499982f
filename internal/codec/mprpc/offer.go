package mprpc

import (
	"context"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

// offering is the request of mesh.Serve.
type offering struct {
	services []string
	cancels  bool
}

// maxOffered is how many services one request may offer. Gossip has room for fewer.
const maxOffered = 100

// readOffer parses [{"services": [name, ...], "cancels": bool}]. Its error is InvalidArgument.
func readOffer(params []byte) (o offering, err error) {
	var args [1][]byte
	if n, ok := wire.Elements(params, args[:]); !ok || n != 1 {
		return o, errOffer
	}
	ok, err := wire.Pairs(args[0], func(key, value []byte) error {
		switch name, _ := wire.Text(key); string(name) {
		case "services":
			names := make([][]byte, maxOffered)
			n, ok := wire.Elements(value, names)
			if !ok || n > maxOffered {
				return errOffer
			}
			for _, one := range names[:n] {
				service, ok := wire.Text(one)
				if !ok {
					return errOffer
				}
				o.services = append(o.services, strings.TrimSuffix(string(service), ".*"))
			}
		case "cancels":
			yes, ok := wire.Bool(value)
			if !ok {
				return errOffer
			}
			o.cancels = yes
		default:
			return errOffer
		}
		return nil
	})
	if err == nil && (!ok || len(o.services) == 0) {
		err = errOffer
	}
	return o, err
}

var errOffer = rpc.Errorf(rpc.InvalidArgument, `%s takes [{"services": ["cart"]}] for the methods cart.Add, cart.Get and so on; `+
	`with "cancels": true it notifies the program with %s [id] of calls that nobody waits for any more`, serveMethod, cancelMethod)

// appendAbout appends what a program learns of a call beside its request: what a Go handler finds
// in rpc.Info.
func appendAbout(dst []byte, ctx context.Context) []byte {
	var fields []byte
	n := 0
	name := func(text string) {
		n++
		fields = wire.AppendStr(fields, text)
	}
	if due, ok := ctx.Deadline(); ok {
		name("timeout_ms")
		fields = wire.AppendUint(fields, uint64(max(time.Until(due).Milliseconds(), 1)))
	}
	if about, ok := rpc.InfoFrom(ctx); ok {
		if about.Keyed {
			name("key")
			fields = appendText(fields, about.Key())
			name("partition")
			fields = wire.AppendUint(fields, uint64(about.Partition))
		}
		name("attempt")
		fields = wire.AppendUint(fields, uint64(max(about.Attempt, 0)))
		name("failover")
		fields = wire.AppendBool(fields, about.Failover)
		name("caller")
		fields = appendText(fields, about.Caller.Name)
		name("caller_verified")
		fields = wire.AppendBool(fields, about.Caller.Verified)
		name("meta")
		fields = wire.AppendMapHeader(fields, len(about.Metadata))
		for key, value := range about.Metadata {
			fields = appendText(appendText(fields, key), value)
		}
	}
	return append(wire.AppendMapHeader(dst, n), fields...)
}

// appendText appends text that other programs can decode: as a string if it is UTF-8, or else as a
// binary value.
func appendText(dst []byte, text string) []byte {
	if strings.ToValidUTF8(text, "") != text {
		return wire.AppendBin(dst, []byte(text))
	}
	return wire.AppendStr(dst, text)
}

// errorOf returns the error with which a program has answered. It may be text, text after a number
// as Neovim and its clients send it, or a map as the gateway sends it. Text may begin with the name
// of a code and a colon.
func errorOf(value []byte) *rpc.Error {
	var parts [2][]byte
	if n, ok := wire.Elements(value, parts[:]); ok && n == len(parts) {
		value = parts[1]
	}
	if text, ok := wire.Text(value); ok {
		return codedError(string(text))
	}
	var code, message string
	var detail []byte
	refused := false
	ok, _ := wire.Pairs(value, func(key, value []byte) error {
		text, _ := wire.Text(value)
		switch name, _ := wire.Text(key); string(name) {
		case "code":
			code = string(text)
		case "message":
			message = string(text)
		case "detail":
			detail = append(detail, text...)
		case "not_executed":
			refused, _ = wire.Bool(value)
		}
		return nil
	})
	if !ok || code == "" && message == "" {
		return rpc.Errorf(rpc.Internal, "the program failed, with an error that is neither text nor a map with a message")
	}
	e := codedError(code + ": " + message)
	e.Detail = detail
	return dispatch.MarkNotExecuted(e, refused)
}

// codedError returns the error for a text such as "NotFound: no cart of alice".
func codedError(text string) *rpc.Error {
	name, rest, _ := strings.Cut(text, ": ")
	for _, code := range dispatch.Codes() {
		if code != rpc.OK && code.String() == name {
			return rpc.Errorf(code, "%s", rest)
		}
	}
	return rpc.Errorf(rpc.Internal, "%s", strings.TrimPrefix(text, ": "))
}
