package rows

import "github.com/meshnode/meshnode/entity/store"

func checkKey(key string) error { return checkText("row key", key, maxKeyBytes) }

// Get returns the row of a map with this key, if there is one.
func (t *Txn) Get(name, key string) ([]Row, error) {
	c, err := t.open(name, asMap)
	if err != nil {
		return nil, err
	}
	if err := checkKey(key); err != nil {
		return nil, err
	}
	return t.readAll(c, store.RowQuery{Range: rangeOf(c.prefix() + key), Limit: 1})
}

// Set writes a row of a map, or deletes it if value is empty.
func (t *Txn) Set(name, key string, value []byte) error {
	c, err := t.open(name, asMap)
	if err != nil {
		return err
	}
	if err := checkKey(key); err != nil {
		return err
	}
	return t.write(c, c.prefix()+key, value)
}

// Range selects rows of a map. An empty bound does not restrict them. entity.Range describes the fields.
type Range struct {
	Prefix  string
	From    string
	To      string
	After   string
	Limit   int
	Reverse bool
}

// check fails if a bound is neither empty nor a valid key.
func (r Range) check() error {
	for _, bound := range [...]string{r.Prefix, r.From, r.To, r.After} {
		if bound == "" {
			continue
		}
		if err := checkKey(bound); err != nil {
			return err
		}
	}
	return nil
}

// bounds returns the intersection of all bounds: the map's keys from from up to, but not including, to.
func (r Range) bounds() (from, to string) {
	from = max(r.Prefix, r.From)
	to = r.Prefix + afterText
	if r.To != "" {
		to = min(to, r.To)
	}

	if !r.Reverse {
		from = max(from, r.After+"\x00") // This is the lowest key that is greater than After.
	} else if r.After != "" {
		to = min(to, r.After)
	}
	return from, to
}

// Range returns rows of a map.
func (t *Txn) Range(name string, r Range) ([]Row, error) {
	c, err := t.open(name, asMap)
	if err != nil {
		return nil, err
	}
	if err := r.check(); err != nil {
		return nil, err
	}

	from, to := r.bounds()
	return t.readAll(c, store.RowQuery{
		Range:   store.Range{From: c.prefix() + from, To: c.prefix() + to},
		Limit:   r.Limit,
		Reverse: r.Reverse,
	})
}
