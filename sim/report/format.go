package report

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"unicode"
)

// unit formats a value with its unit for display.
type unit func(v float64) string

// count formats 104334 as 104,334.
func count(v float64) string { return decimals(v, 0) }

// decimals formats a number with the given number of digits after the point, and commas between
// thousands.
func decimals(v float64, digits int) string {
	if math.IsNaN(v) || math.Abs(v) >= 1e15 {
		return strconv.FormatFloat(v, 'g', 3, 64)
	}
	text := strconv.FormatFloat(v, 'f', digits, 64)
	whole, fraction, _ := strings.Cut(text, ".")
	var b strings.Builder
	for i, d := range whole {
		if i > 0 && (len(whole)-i)%3 == 0 && whole[i-1] != '-' {
			b.WriteByte(',')
		}
		b.WriteRune(d)
	}
	if fraction != "" {
		fraction = "." + fraction
	}
	return b.String() + fraction
}

// threeDigits formats a number with about three significant digits, such as 0.42, 12.4 and 1,234.
func threeDigits(v float64) string {
	switch size := math.Abs(v); {
	case size < 9.995:
		return decimals(v, 2)
	case size < 99.95:
		return decimals(v, 1)
	}
	return decimals(v, 0)
}

func seconds(v float64) string {
	if v != 0 && math.Abs(v) < 0.9995 {
		return threeDigits(v*1e3) + " ms"
	}
	return threeDigits(v) + " s"
}

// clock formats seconds since the start of the run, always with one decimal.
func clock(v float64) string { return decimals(v, 1) + " s" }

func millis(v float64) string { return threeDigits(v) + " ms" }

func bytesPerS(v float64) string { return count(v) + " B/s" }

func perS(v float64) string { return threeDigits(v) + "/s" }

func times(v float64) string { return threeDigits(v) + "×" }

func mebibytes(v float64) string { return threeDigits(v) + " MiB" }

// percent formats 0.98234 as 98.234%. It rounds down, so that only 1 becomes 100%.
func percent(v float64) string {
	if v == 0 || v == 1 {
		return count(100*v) + "%"
	}
	return decimals(math.Floor(100e3*v+1e-6)/1e3, 3) + "%"
}

// percentCeil formats an error rate as a percentage. It rounds up, so that only 0 becomes 0%.
func percentCeil(v float64) string {
	if v == 0 || v == 1 {
		return count(100*v) + "%"
	}
	return decimals(math.Ceil(100e3*v-1e-6)/1e3, 3) + "%"
}

// plural formats a count with its noun, such as "1 call" and "5 calls".
func plural[T int | uint64](n T, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return count(float64(n)) + " " + many
}

// OneLine sanitizes untrusted text for a terminal. It replaces control characters and line breaks
// with spaces, and collapses runs of spaces.
func OneLine(text string) string {
	return strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
}

// list joins up to limit names with commas and appends the number of the rest.
func list(names []string, limit int) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %s more", strings.Join(names[:limit], ", "), count(float64(len(names)-limit)))
}
