// Package report shows the result of a simulator run as text for a terminal or as one HTML page
// with plots. It also compares two runs side by side.
//
//	r, err := report.Load(file) // or the Result of a run
//	report.Text(os.Stdout, r, 80)
//	report.HTML(page, r)
//	report.Compare(os.Stdout, before, r, 100)
//
// The page is self-contained: it needs no script, no font and no request. Its plots are SVG that
// this package draws. They stretch to the width of the screen, while text and lines keep their
// size. All plots share one axis of virtual time, with the faults shaded. A series with more
// samples than fit is downsampled in a way that preserves all peaks and dips.
//
// # Concurrency
//
// All functions are safe for concurrent use. They only read the result and keep no reference to it.
//
// # Failures
//
// Text, HTML and Compare return only errors of the writer. They accept any result. Series that are
// empty or of unequal lengths, values that are not numbers, and text with control characters or
// markup are safe. For input that is not a result, Load returns an error that wraps
// [ErrNotResult].
//
// This package is unstable: it serves the command meshnode sim, and any minor version may change
// it.
package report
