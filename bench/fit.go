package main

import (
	"errors"
	"math"
)

// term is one of the functions that fit combines into a weighted sum.
type term func(n float64) float64

// The basis functions of the scaling laws.
func one(float64) float64       { return 1 }
func linear(n float64) float64  { return n }
func square(n float64) float64  { return n * n }
func rounds(n float64) float64  { return math.Log2(n) } // gossip rounds: each doubles the informed nodes
func repeats(n float64) float64 { return retransmits(n) }

var errFit = errors.New("too few points, or all alike, to fit so many terms")

// fit returns the least-squares coefficients of the terms. It minimises relative errors, so that
// large values do not dominate. No value may be 0.
func fit(sizes, values []float64, terms ...term) ([]float64, error) {
	k := len(terms)
	rows := make([][]float64, k) // the normal equations, with the right side last
	for i := range rows {
		rows[i] = make([]float64, k+1)
	}
	for p, n := range sizes {
		for i := range k {
			for j := range k {
				rows[i][j] += terms[i](n) * terms[j](n) / (values[p] * values[p])
			}
			rows[i][k] += terms[i](n) / values[p]
		}
	}
	if len(sizes) < k {
		return nil, errFit
	}
	return solve(rows)
}

// solve solves a linear system by Gaussian elimination with partial pivoting. It overwrites rows.
func solve(rows [][]float64) ([]float64, error) {
	k := len(rows)
	for c := range k {
		best := c
		for r := c; r < k; r++ {
			if math.Abs(rows[r][c]) > math.Abs(rows[best][c]) {
				best = r
			}
		}
		scale := math.Abs(rows[best][c])
		if rows[c], rows[best] = rows[best], rows[c]; scale < 1e-300 || math.IsNaN(scale) {
			return nil, errFit
		}
		for r := range k {
			if r == c {
				continue
			}
			f := rows[r][c] / rows[c][c]
			for j := c; j <= k; j++ {
				rows[r][j] -= f * rows[c][j]
			}
		}
	}
	x := make([]float64, k)
	for i := range x {
		x[i] = rows[i][k] / rows[i][i]
	}
	return x, nil
}

// sumOf returns the sum of the terms, each multiplied by its factor.
func sumOf(factors []float64, terms ...term) term {
	return func(n float64) (sum float64) {
		for i, f := range factors {
			sum += f * terms[i](n)
		}
		return sum
	}
}
