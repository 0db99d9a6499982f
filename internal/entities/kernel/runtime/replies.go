package runtime

import (
	"reflect"

	"github.com/cespare/xxhash/v2"

	"github.com/meshnode/meshnode/internal/call/messages"
	"github.com/meshnode/meshnode/internal/entities/messages/queuerpc"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
	"github.com/meshnode/meshnode/transport/wire"
)

// ReplyTo returns the address of a method of the run's entity, given its full name.
func (r *Run) ReplyTo(method string) (*queuerpc.ReplyTo, error) {
	k := r.call.kind
	switch declared, _ := new(k.Describe()).Find(method); {
	case !k.cfg.Durable:
		return nil, rpc.Errorf(rpc.FailedPrecondition, "%s is in memory, so it cannot get replies to its messages; make it durable", k.cfg.Name)
	case wire.ServiceOf(method) != k.cfg.Name:
		return nil, rpc.Errorf(rpc.InvalidArgument, "%s is not a method of %s: a reply goes to the sender", method, k.cfg.Name)
	case declared.Query:
		return nil, rpc.Errorf(rpc.InvalidArgument, "%s is a query; a reply needs a method", method)
	}
	return &queuerpc.ReplyTo{Method: method, Key: r.Key(), Limit: min(k.maxBody, store.MaxTxnSize/2)}, nil
}

// SendMessage is Send for rpc.Method.Send, which passes its own spec, and the name given to rpc.ReplyTo or "".
func (r *Run) SendMessage(m messages.Message, sender *rpc.Identity, spec *rpc.Spec, replyTo string) (id string, err error) {
	if m.ID != "" { // the store would drop the message if any other had that id
		return "", rpc.Errorf(rpc.InvalidArgument, "a handler's message takes no rpc.IdempotencyKey; it is sent once without one")
	} else if replyTo == "" {
		return r.Send(m, sender, nil)
	}
	to, err := r.ReplyTo(replyTo)
	if err != nil {
		return "", err
	}
	receiver := r.MethodOf(replyTo)
	if receiver == nil {
		return "", rpc.Errorf(rpc.InvalidArgument, "%s has no handler on this node, so it cannot get a reply", replyTo)
	}
	outcome := typeOf(receiver.Spec.Request())
	request := typeOf(spec.Request())
	reply := typeOf(spec.Reply())
	if !hasField(outcome, "Request", request) || !hasField(outcome, "Reply", reply) {
		return "", rpc.Errorf(rpc.InvalidArgument, "%s takes %v; for a reply from %s, it must take entity.Outcome[%v, %v]", replyTo, outcome, m.Method, request, reply)
	}
	to.RawRequest = spec.Request().Raw()
	to.RawReply = spec.Reply().Raw()
	return r.Send(m, sender, to)
}

func typeOf(c *rpc.Codec) reflect.Type {
	zero, _ := c.Decode(nil) // never fails
	return reflect.TypeOf(zero).Elem()
}

// hasField reports whether t is a struct with a field into which a value of the given type can be decoded.
func hasField(t reflect.Type, name string, value reflect.Type) bool {
	if t.Kind() != reflect.Struct {
		return false
	}
	field, _ := t.FieldByName(name)
	return field.Type == value || field.Type == reflect.TypeFor[any]()
}

// loadOriginalRequest sets to.Request for the call's message. A typed method has only re-encoded the fields that it
// knows, and the sender must get back all of them. That costs a read if the two differ.
func (c *call) loadOriginalRequest(to *queuerpc.ReplyTo) (err error) {
	if to.Request = c.Request; xxhash.Sum64(c.Request) != to.RequestHash {
		to.Request, err = c.storedRequest()
	}
	return err
}

// storedRequest reads the body of the call's message.
func (c *call) storedRequest() ([]byte, error) {
	v, err := c.kind.host.store.Load(c, store.Read{Type: store.ReadMessage, Entity: c.entityID(), ID: c.Receipt.ID})
	if err != nil {
		return nil, rpc.Errorf(rpc.Unavailable, "%s: %v", c, err)
	} else if v.Message == nil || v.Message.Seq != c.Receipt.Seq { // the commit fails
		return c.Request, nil
	}
	return v.Message.Body, nil
}
