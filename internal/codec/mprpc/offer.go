package mprpc

import (
	"context"
	"strings"
	"time"

	"github.com/meshnode/meshnode/internal/codec/wire"
	"github.com/meshnode/meshnode/internal/dispatch"
	"github.com/meshnode/meshnode/rpc"
)

type serveRequest struct {
	services []string
	cancels  bool
}

// maxOffered is the maximum number of services in one mesh.Serve request. Gossip metadata fits
// fewer.
const maxOffered = 100

// parseServeRequest parses [{"services": [name, ...], "cancels": bool}]. Its error is
// InvalidArgument.
func parseServeRequest(params []byte) (o serveRequest, err error) {
	var args [1][]byte
	if n, ok := wire.Elements(params, args[:]); !ok || n != 1 {
		return o, errServeRequest
	}
	ok, err := wire.Pairs(args[0], func(key, value []byte) error {
		switch name, _ := wire.Text(key); string(name) {
		case "services":
			names := make([][]byte, maxOffered)
			n, ok := wire.Elements(value, names)
			if !ok || n > maxOffered {
				return errServeRequest
			}
			for _, one := range names[:n] {
				service, ok := wire.Text(one)
				if !ok {
					return errServeRequest
				}
				o.services = append(o.services, strings.TrimSuffix(string(service), ".*"))
			}
		case "cancels":
			yes, ok := wire.Bool(value)
			if !ok {
				return errServeRequest
			}
			o.cancels = yes
		default:
			return errServeRequest
		}
		return nil
	})
	if err == nil && (!ok || len(o.services) == 0) {
		err = errServeRequest
	}
	return o, err
}

var errServeRequest = rpc.Errorf(rpc.InvalidArgument, `%s takes [{"services": ["cart"]}] for the methods cart.Add, cart.Get and so on; `+
	`with "cancels": true it notifies the app of cancelled calls with %s [id]`, serveMethod, cancelMethod)

// appendCallInfo appends a map with the call's deadline and rpc.Info, which an app receives as its
// second parameter.
func appendCallInfo(dst []byte, ctx context.Context) []byte {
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

// appendText appends text as a msgpack string if it is valid UTF-8, and otherwise as binary, so
// that strict decoders accept it.
func appendText(dst []byte, text string) []byte {
	if strings.ToValidUTF8(text, "") != text {
		return wire.AppendBin(dst, []byte(text))
	}
	return wire.AppendStr(dst, text)
}

// parseAppError converts the error value in an app's response. It accepts a string, [number,
// string] as Neovim and its clients send it, or a map as the gateway sends it. A string may begin
// with the name of a code and a colon.
func parseAppError(value []byte) *rpc.Error {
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
		return rpc.Errorf(rpc.Internal, "the app failed, with an error that is neither text nor a map with a message")
	}
	e := codedError(code + ": " + message)
	e.Detail = detail
	return dispatch.MarkNotExecuted(e, refused)
}

// codedError parses a text such as "NotFound: no cart". Without a known code it returns Internal.
func codedError(text string) *rpc.Error {
	name, rest, _ := strings.Cut(text, ": ")
	for _, code := range dispatch.Codes() {
		if code != rpc.OK && code.String() == name {
			return rpc.Errorf(code, "%s", rest)
		}
	}
	return rpc.Errorf(rpc.Internal, "%s", strings.TrimPrefix(text, ": "))
}
