// Package rpcstate is the unexported state of rpc.Spec, rpc.Call, rpc.Error, rpc.Info and rpc.Handler. Nodes and
// clients need it, and other modules must not reach it. It is below package rpc; helpers that need
// rpc's types are in package dispatch.
//
// Each of those types embeds a holder from this package under an unexported name. The holder's only
// method is unexported too, so only the functions below can call it. They compile to a field access.
package rpcstate

// The holders that the types of package rpc embed.
type (
	SpecHolder    struct{ state Descriptor }
	CallHolder    struct{ state CallState }
	ErrorHolder   struct{ state ErrorState }
	InfoHolder    struct{ state InfoState }
	HandlerHolder struct{ state HandlerState }
)

func (h *SpecHolder) ofSpec() *Descriptor         { return &h.state }
func (h *CallHolder) ofCall() *CallState          { return &h.state }
func (h *ErrorHolder) ofError() *ErrorState       { return &h.state }
func (h *HandlerHolder) ofHandler() *HandlerState { return &h.state }
func (h *InfoHolder) ofInfo() *InfoState          { return &h.state }

func OfHandler(h interface{ ofHandler() *HandlerState }) *HandlerState { return h.ofHandler() }

func OfSpec(spec interface{ ofSpec() *Descriptor }) *Descriptor { return spec.ofSpec() }

func OfCall(call interface{ ofCall() *CallState }) *CallState { return call.ofCall() }

func OfError(err interface{ ofError() *ErrorState }) *ErrorState { return err.ofError() }

func OfInfo(info interface{ ofInfo() *InfoState }) *InfoState { return info.ofInfo() }
