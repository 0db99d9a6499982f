package index

import (
	"cmp"
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/meshnode/meshnode/internal/entities/entityrpc"
	"github.com/meshnode/meshnode/internal/storage/storeclient"
	"github.com/meshnode/meshnode/rpc"
	"github.com/meshnode/meshnode/store"
)

// afterText follows all UTF-8 texts.
const afterText = "\xff"

// Find serves entityrpc.Methods.Find. The reply, including its cursor, names no key outside req.KeyPrefix.
func Find(ctx context.Context, s *storeclient.Client, kind *entityrpc.Kind, req *entityrpc.FindRequest) (*entityrpc.Matches, error) {
	q, errQuery := newQuery(kind, req)
	ranges, errRanges := rangesOf(req)
	if err := cmp.Or(errQuery, errRanges); err != nil {
		return nil, err
	}
	limit := min(cmp.Or(req.Limit, entityrpc.PageSize), entityrpc.PageSize)
	reply, last := &entityrpc.Matches{Entities: []entityrpc.Match{}}, store.Match{}
	for q.Limit = limit + 1; len(ranges) > 0 && ctx.Err() == nil; {
		q.Range = ranges[0]
		found, err := s.Find(q)
		if err != nil {
			return nil, rpc.Errorf(rpc.Unavailable, "%v", err)
		}
		reply.Incomplete = reply.Incomplete || found.Incomplete
		for _, m := range found.Page {
			if !strings.HasPrefix(m.Key, req.KeyPrefix) {
				continue
			}
			if len(reply.Entities) == limit {
				reply.Next = base64.RawURLEncoding.EncodeToString([]byte(last.Value)) + "." + base64.RawURLEncoding.EncodeToString([]byte(last.Key))
				return reply, nil
			}
			reply.Entities, last = append(reply.Entities, entityrpc.Match{Key: m.Key, Value: decode(m.Value)}), m
		}
		if len(found.Page) < q.Limit {
			ranges = ranges[1:]
		} else {
			q.After, q.Limit = skipOtherKeys(found.Page[q.Limit-1], req), entityrpc.PageSize
		}
	}
	return reply, ctx.Err()
}

// skipOtherKeys returns where to continue after m. That is further on if no key up to there can have the prefix.
func skipOtherKeys(m store.Match, req *entityrpc.FindRequest) *store.Match {
	prefix, top := req.KeyPrefix, strings.Repeat(afterText, store.MaxKey)
	switch below := m.Key < prefix; {
	case strings.HasPrefix(m.Key, prefix):
	case below && req.Reverse:
		m.Key = ""
	case req.Reverse:
		m.Key = min(m.Key, prefix+top)
	case !below:
		m.Key = top
	case prefix[len(prefix)-1] > 0:
		m.Key = prefix[:len(prefix)-1] + string([]byte{prefix[len(prefix)-1] - 1}) + top
	}
	return &m
}

func invalid(format string, args ...any) error {
	return rpc.Errorf(rpc.InvalidArgument, format, args...)
}

func newQuery(kind *entityrpc.Kind, req *entityrpc.FindRequest) (q store.FindQuery, err error) {
	var names []string
	for _, x := range kind.Indexes {
		names = append(names, x.Name)
	}
	i := slices.Index(names, req.Index)
	switch {
	case i < 0:
		return q, invalid("%s has no index %.64q; it has %s", kind.Name, req.Index, cmp.Or(strings.Join(names, ", "), "none"))
	case req.Equals != nil && (req.Prefix != "" || req.From != nil || req.To != nil):
		return q, invalid("equals excludes prefix, from and to")
	case req.Limit < 0:
		return q, invalid("a limit of %d; want 1 to %d", req.Limit, entityrpc.PageSize)
	case len(req.KeyPrefix) > store.MaxKey:
		return q, invalid("a key prefix of %d bytes; want at most %d", len(req.KeyPrefix), store.MaxKey)
	}
	q = store.FindQuery{Kind: kind.Name, Index: storedName(req.Index, max(kind.Indexes[i].Version, req.Version)), Reverse: req.Reverse}
	if req.Cursor == "" {
		return q, nil
	}
	first, second, ok := strings.Cut(req.Cursor, ".")
	value, errValue := base64.RawURLEncoding.DecodeString(first)
	key, errKey := base64.RawURLEncoding.DecodeString(second)
	if !ok || errValue != nil || errKey != nil || len(value) > store.MaxIndexValue || len(key) > store.MaxKey {
		return q, invalid("bad cursor %.64q; want the next of the previous page", req.Cursor)
	}
	q.After = &store.Match{Value: string(value), Key: string(key)}
	return q, nil
}

// rangesOf returns the stored values that req selects, in its order.
func rangesOf(req *entityrpc.FindRequest) ([]store.Range, error) {
	numbers, errNumbers := rangeOf(req, numberTag)
	texts, errTexts := rangeOf(req, stringTag)
	switch {
	case req.Type == "number":
		return []store.Range{numbers}, errNumbers
	case req.Type == "string", req.Type == "" && errNumbers != nil:
		return []store.Range{texts}, errTexts
	case req.Type != "":
		return nil, invalid("bad type %.64q; want string or number", req.Type)
	case numbers.To == texts.From: // all values
		return []store.Range{{From: numbers.From, To: texts.To}}, nil
	case req.Reverse:
		return []store.Range{texts, numbers}, errTexts
	}
	return []store.Range{numbers, texts}, errTexts
}

// rangeOf returns the stored values that req selects if its values have the type of tag.
func rangeOf(req *entityrpc.FindRequest, tag string) (r store.Range, err error) {
	bound := func(name, text string) string {
		encoded, bad := encodeText(text, tag)
		if bad != nil {
			err = invalid("%s has %v", name, bad)
		}
		return encoded
	}
	if tag == stringTag {
		r.From = bound("prefix", req.Prefix)
		r.To = r.From + afterText
	} else if r.From, r.To = numberTag, stringTag; req.Prefix != "" {
		return r, invalid("prefix applies to strings, not to numbers")
	}
	if req.Equals != nil {
		r.From = bound("equals", *req.Equals)
		r.To = r.From + "\x00"
	}
	if req.From != nil {
		r.From = max(r.From, bound("from", *req.From))
	}
	if req.To != nil {
		r.To = min(r.To, bound("to", *req.To))
	}
	return r, err
}

func encodeText(text, tag string) (string, error) {
	if tag == stringTag {
		return encode(text)
	}
	number, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return "", fmt.Errorf("the value %.64q; want a number", text)
	}
	return encode(min(max(number, -math.MaxFloat64), math.MaxFloat64))
}
