package metrics

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
)

var (
	helpEscaper  = strings.NewReplacer(`\`, `\\`, "\n", `\n`)
	labelEscaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)
)

// WriteText runs all collectors and writes their metrics in the Prometheus text format 0.0.4, in
// the same order as the Prometheus client library. If some samples are invalid, it writes the
// others and returns an error.
func (r *Registry) WriteText(out io.Writer) error {
	scrape := r.Scrape()
	families, errs := groupByName(scrape.Families)
	texts := make(map[string]string)
	if scrape.External != nil {
		external, err := scrape.External.Text()
		errs = append(errs, err)
		maps.Copy(texts, external)
	}
	for name, f := range families {
		if _, ok := texts[name]; ok {
			errs = append(errs, fmt.Errorf("metric name %s is reserved", name))
		}
		text, err := f.text(name)
		texts[name] = text
		errs = append(errs, err)
	}
	for _, name := range slices.Sorted(maps.Keys(texts)) {
		if _, err := io.WriteString(out, texts[name]); err != nil {
			return err
		}
	}
	return errors.Join(errs...)
}

type textFamily struct {
	help   string
	typ    Type
	series []series
}

// series is a sample with its labels, sorted by label name.
type series struct {
	*Sample
	labels []label
}

type label struct{ name, value string }

// groupByName merges the families that share a name. It drops invalid samples, with an error for
// each.
func groupByName(families []Family) (byName map[string]*textFamily, errs []error) {
	byName = make(map[string]*textFamily)
	for _, f := range families {
		for i := range f.Samples {
			s := &f.Samples[i]
			if len(s.Labels) != len(f.Labels) {
				errs = append(errs, fmt.Errorf("metric %s has the labels %q, but a sample has the values %q", f.Name, f.Labels, s.Labels))
				continue
			}
			group := byName[f.Name]
			if group == nil {
				group = &textFamily{help: f.Help, typ: s.Type}
				byName[f.Name] = group
			}
			if group.help != f.Help || group.typ != s.Type {
				errs = append(errs, fmt.Errorf("metric %s has conflicting help texts or types", f.Name))
				continue
			}
			labels := make([]label, len(f.Labels))
			for j, name := range f.Labels {
				labels[j] = label{name, s.Labels[j]}
			}
			slices.SortFunc(labels, func(a, b label) int { return cmp.Compare(a.name, b.name) })
			group.series = append(group.series, series{s, labels})
		}
	}
	return byName, errs
}

func compareSeries(a, b series) int {
	return cmp.Or(cmp.Compare(len(a.labels), len(b.labels)), slices.CompareFunc(a.labels, b.labels, func(a, b label) int {
		return cmp.Or(cmp.Compare(a.value, b.value), cmp.Compare(a.name, b.name))
	}))
}

// text formats the family. It drops duplicate series and reports them as an error.
func (f *textFamily) text(name string) (text string, err error) {
	var b strings.Builder
	fmt.Fprintf(&b, "# HELP %s %s\n# TYPE %s %s\n", name, helpEscaper.Replace(f.help), name, f.typ)
	slices.SortStableFunc(f.series, compareSeries)
	for i, s := range f.series {
		switch {
		case i > 0 && slices.Equal(s.labels, f.series[i-1].labels):
			err = fmt.Errorf("metric %s has more than one sample with the label values %q", name, s.Labels)
		case s.Type == TypeHistogram:
			count := float64(s.Histogram.Count())
			for bound, n := range s.Histogram.ClassicBuckets() {
				writeLine(&b, name+"_bucket", append(s.labels, label{"le", formatFloat(bound)}), float64(n))
			}
			writeLine(&b, name+"_bucket", append(s.labels, label{"le", "+Inf"}), count)
			writeLine(&b, name+"_sum", s.labels, s.Histogram.Sum.Seconds())
			writeLine(&b, name+"_count", s.labels, count)
		default:
			writeLine(&b, name, s.labels, s.Value)
		}
	}
	return b.String(), err
}

func writeLine(b *strings.Builder, name string, labels []label, value float64) {
	b.WriteString(name)
	separator := "{"
	for _, l := range labels {
		b.WriteString(separator + l.name + `="` + labelEscaper.Replace(l.value) + `"`)
		separator = ","
	}
	if len(labels) > 0 {
		b.WriteByte('}')
	}
	b.WriteString(" " + formatFloat(value) + "\n")
}

func formatFloat(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) }
