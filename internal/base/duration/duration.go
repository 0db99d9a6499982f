// Package duration parses the durations that users write.
package duration

import (
	"regexp"
	"strconv"
	"time"
)

var days = regexp.MustCompile(`[0-9.]+d`)

// Parse is time.ParseDuration with the additional unit "d", which is 24 hours.
func Parse(text string) (time.Duration, error) {
	return time.ParseDuration(days.ReplaceAllStringFunc(text, func(term string) string {
		n, err := strconv.ParseFloat(term[:len(term)-1], 64)
		if err != nil {
			return term
		}
		return strconv.FormatFloat(n*24, 'f', -1, 64) + "h"
	}))
}
