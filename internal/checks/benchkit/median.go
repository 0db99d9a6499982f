package benchkit

import (
	"slices"
	"time"
)

func MedianOf[T any](all []T, value func(T) float64) float64 {
	values := make([]float64, 0, len(all))
	for _, s := range all {
		values = append(values, value(s))
	}
	return Median(values)
}

// Median returns the middle value, or the mean of the two in the middle. It returns 0 for no
// values. It sorts values.
func Median(values []float64) float64 {
	n := len(values)
	if n == 0 {
		return 0
	}
	slices.Sort(values)
	return (values[(n-1)/2] + values[n/2]) / 2
}

func Micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }
