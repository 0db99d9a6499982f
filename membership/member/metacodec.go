package member

import (
	"bytes"
	"cmp"
	"fmt"
	"math"

	"github.com/vmihailenco/msgpack/v5"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

// metaFormat is the first element of encoded metadata. Elements may be added at the end without a
// new format, as readers skip those that they do not know.
const metaFormat = 1

// metaFields is the minimum number of elements, which is the number written for a healthy member
// without services.
const metaFields = 8

// Encode returns the metadata as a msgpack array: format, boot, zone, weight, state, protocol,
// partitions and slack. A reserved empty string, Services, AppUnhealthy, the mask of Deduplicated, Attributes, the
// three of Placement, Labels, LossPercent, Level, Reasons, the mask of Demoted and HasState follow; trailing zero values among these are omitted. The reserved element must be empty because builds of protocol 1
// validate it before they check the version. Errors: ErrBadMeta for an invalid field, and
// ErrMetaTooLarge.
func (m Meta) Encode() ([]byte, error) {
	m.Weight = cmp.Or(m.Weight, 1)
	if len(m.Zone) > MaxZone {
		return nil, fmt.Errorf("%w: %s", ErrMetaTooLarge, zoneTooLong(m.Zone))
	}
	if err := m.validate(); err != nil {
		return nil, err
	}
	fields := m.fieldCount()
	var buf bytes.Buffer // never fails a write
	enc := msgpack.NewEncoder(&buf)
	_ = enc.EncodeArrayLen(fields)
	_ = enc.EncodeUint(metaFormat)
	_ = enc.EncodeUint(m.Boot)
	_ = enc.EncodeString(m.Zone)
	_ = enc.EncodeFloat64(m.Weight)
	_ = enc.EncodeUint(uint64(m.State))
	_ = enc.EncodeUint(uint64(m.Protocol))
	_ = enc.EncodeUint(uint64(m.Params.Partitions))
	_ = enc.EncodeUint(uint64(m.Params.SlackPermille))
	m.encodeServices(enc, fields)
	if fields > metaFields+8 {
		const stringHeader = 3
		if room := metaLimit - buf.Len() - stringHeader; len(m.Labels.text) > room {
			return nil, fmt.Errorf("%w: the labels take %d bytes, and there is room for %d beside the zone and %d services",
				ErrMetaTooLarge, len(m.Labels.text), max(room, 0), m.Services.Len())
		}
		_ = enc.EncodeString(m.Labels.text)
	}
	if fields > metaFields+9 {
		_ = enc.EncodeUint(uint64(m.LossPercent))
	}
	if fields > metaFields+10 {
		_ = enc.EncodeUint(uint64(m.Level))
		_ = enc.EncodeUint(uint64(m.Reasons))
		_ = enc.EncodeString(m.Services.Mask(m.Demoted))
		_ = enc.EncodeBool(m.HasState)
	}
	if buf.Len() > metaLimit {
		return nil, fmt.Errorf("%w: %d bytes, of which the zone is %d and the services are %d; the limit is %d, "+
			"so shorten the zone or the services by %d", ErrMetaTooLarge, buf.Len(), len(m.Zone), len(m.Services), metaLimit, buf.Len()-metaLimit)
	}
	return buf.Bytes(), nil
}

// encodeServices writes those elements of an array of that many fields that lie between the first metaFields and the labels.
func (m *Meta) encodeServices(enc *msgpack.Encoder, fields int) {
	if fields > metaFields {
		_ = enc.EncodeString("")
		_ = enc.EncodeString(string(m.Services))
	}
	if fields > metaFields+2 {
		_ = enc.EncodeBool(m.AppUnhealthy)
	}
	if fields > metaFields+3 {
		_ = enc.EncodeString(m.Services.Mask(m.Deduplicated))
		_ = enc.EncodeString(m.Attributes)
	}
	if fields > metaFields+5 {
		_ = enc.EncodeUint(uint64(m.Placement.Version))
		_ = enc.EncodeBool(m.Placement.Rebalance)
		_ = enc.EncodeUint(m.Placement.Digest)
	}
}

// fieldCount returns the number of elements up to the last that is not zero.
func (m *Meta) fieldCount() int {
	switch {
	case m.Level != BaseLevel:
		return metaFields + 14
	case m.LossPercent != 0:
		return metaFields + 10
	case m.Labels != Labels{}:
		return metaFields + 9
	case m.Placement != Placement{}:
		return metaFields + 8
	case m.Deduplicated != "" || m.Attributes != "":
		return metaFields + 5
	case m.AppUnhealthy:
		return metaFields + 3
	case m.Services != "":
		return metaFields + 2
	}
	return metaFields
}

// DecodeMeta decodes the output of Meta.Encode, ignoring elements that a newer version has
// appended. It rejects input of more than 512 bytes. On failure the error wraps ErrBadMeta, and the
// result holds only the protocol version, if that could be read.
func DecodeMeta(b []byte) (Meta, error) {
	if len(b) > metaLimit {
		return Meta{}, fmt.Errorf("%w: %d bytes, the limit is %d", ErrBadMeta, len(b), metaLimit)
	}
	in := metaReader{r: bytes.NewReader(b)}
	in.dec = msgpack.GetDecoder()
	defer msgpack.PutDecoder(in.dec)
	in.dec.Reset(in.r)

	n := in.array()
	if format := in.uint("format", math.MaxUint32); in.err == nil && format != metaFormat {
		in.fail(fmt.Sprintf("format %d, this version reads %d", format, metaFormat))
	}
	m := Meta{
		Boot:     in.uint("boot", math.MaxUint64),
		Zone:     in.text("zone"),
		Weight:   in.float("weight"),
		State:    State(in.uint("state", math.MaxUint8)),
		Protocol: uint16(in.uint("protocol", math.MaxUint16)),
		Params: TableParams{
			Partitions:    uint32(in.uint("partitions", math.MaxUint32)),
			SlackPermille: uint16(in.uint("slack", math.MaxUint16)),
		},
	}
	in.optionalFields(&m, n)
	if in.err == nil && n <= metaFields+14 && in.r.Len() > 0 {
		in.fail(fmt.Sprintf("%d bytes after the last element", in.r.Len()))
	}
	if in.err == nil {
		in.err = m.validate()
	}
	if in.err != nil {
		return Meta{Protocol: m.Protocol}, in.err
	}
	return m, nil
}

// metaReader reads elements one by one and keeps the first error.
type metaReader struct {
	r   *bytes.Reader
	dec *msgpack.Decoder
	err error
}

// optionalFields reads those elements of an array of n that follow the first metaFields.
func (in *metaReader) optionalFields(m *Meta, n int) {
	if n > metaFields {
		in.text("the reserved element")
	}
	if n > metaFields+1 {
		m.Services = Services(in.text("services"))
	}
	if n > metaFields+2 {
		m.AppUnhealthy = in.bool("app health")
	}
	if n > metaFields+3 {
		m.Deduplicated = m.Services.Select(in.text("deduplicated services"))
		m.Attributes = in.text("attributes")
	}
	if n > metaFields+5 {
		m.Placement = Placement{uint32(in.uint("app version", math.MaxUint32)), in.bool("rebalance"), in.uint("placement digest", math.MaxUint64)}
	}
	if n > metaFields+8 {
		err := m.Labels.UnmarshalBinary([]byte(in.text("labels")))
		in.err = cmp.Or(in.err, err)
	}
	if n > metaFields+9 {
		m.LossPercent = int(in.uint("loss", 100))
	}
	if n > metaFields+10 {
		m.Level = Level(in.uint("level", math.MaxUint8))
		m.Reasons = Reasons(in.uint("reasons", math.MaxUint32))
		m.Demoted = m.Services.Select(in.text("demoted services"))
		m.HasState = in.bool("has state")
	}
}

func (in *metaReader) fail(problem string) {
	if in.err == nil {
		in.err = fmt.Errorf("%w: %s", ErrBadMeta, problem)
	}
}

func (in *metaReader) array() int {
	n, err := in.dec.DecodeArrayLen()
	if err != nil || n < metaFields {
		in.fail(fmt.Sprintf("want an array of at least %d elements", metaFields))
	}
	return n
}

// code returns the type byte of the next element, or 0xc1 (which msgpack never uses) at the end or
// after an error.
func (in *metaReader) code() byte {
	if in.err != nil {
		return 0xc1
	}
	c, err := in.dec.PeekCode()
	if err != nil {
		return 0xc1
	}
	return c
}

func (in *metaReader) uint(field string, limit uint64) uint64 {
	c := in.code()
	if c > msgpcode.PosFixedNumHigh && (c < msgpcode.Uint8 || c > msgpcode.Uint64) {
		in.fail(field + " is not an unsigned integer")
		return 0
	}
	v, err := in.dec.DecodeUint64()
	if err != nil || v > limit {
		in.fail(field + " is truncated or out of range")
		return 0
	}
	return v
}

func (in *metaReader) bool(field string) bool {
	if c := in.code(); c != msgpcode.True && c != msgpcode.False {
		in.fail(field + " is not a boolean")
		return false
	}
	v, _ := in.dec.DecodeBool() // its only byte has been checked
	return v
}

func (in *metaReader) float(field string) float64 {
	if in.code() != msgpcode.Double {
		in.fail(field + " is not a 64-bit float")
		return 0
	}
	v, err := in.dec.DecodeFloat64()
	if err != nil {
		in.fail(field + " is truncated")
	}
	return v
}

func (in *metaReader) text(field string) string {
	if c := in.code(); !msgpcode.IsString(c) {
		in.fail(field + " is not a string")
		return ""
	}
	n, err := in.dec.DecodeBytesLen()
	if err != nil || n > in.r.Len() {
		in.fail(field + " is truncated")
		return ""
	}
	b := make([]byte, n)
	if _, err := in.r.Read(b); err != nil && n > 0 {
		in.fail(field + " is truncated")
	}
	return string(b)
}
