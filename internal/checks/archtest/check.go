package archtest

import (
	"cmp"
	"fmt"
	"slices"
)

// Problem is one violation of a rule.
type Problem struct {
	Rule string // short name of the rule, as used by [Exception]
	File string // relative to the root of the repository; empty if the problem is not in a file
	Line int    // counted from 1
	Name string // the identifier, import path or enclosing function in question
	Text string // what is wrong, for a reader who does not know the rule
}

// String returns the problem as "file:line: rule: text".
func (p Problem) String() string {
	return fmt.Sprintf("%s:%d: %s: %s", p.File, p.Line, p.Rule, p.Text)
}

// Check checks pkgs against the rules and returns the problems, sorted by file and line.
func Check(r Rules, pkgs []*Package) []Problem {
	var all []Problem
	for _, p := range pkgs {
		all = append(all, checkImports(r, p)...)
		all = append(all, checkUses(r, p)...)
		all = append(all, checkGlobals(p)...)
		all = append(all, checkDocs(r, p)...)
		all = append(all, checkSurface(r, p)...)
		all = append(all, checkComments(r, p)...)
		all = append(all, checkShape(r, p)...)
		all = append(all, checkSizes(r, p)...)
		all = append(all, checkTests(r, p)...)
	}
	if r.Unused {
		all = append(all, checkUnused(r, pkgs)...)
	}
	all = except(r.Exceptions, all)
	slices.SortStableFunc(all, func(a, b Problem) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line), cmp.Compare(a.Rule, b.Rule))
	})
	return all
}

// except removes the problems that an exception covers. It adds one for each exception that covers
// nothing or has no reason.
func except(exceptions []Exception, all []Problem) []Problem {
	for _, e := range exceptions {
		kept := slices.DeleteFunc(slices.Clone(all), func(p Problem) bool {
			return p.Rule == e.Rule && p.File == e.File && p.Name == e.Name
		})
		if len(kept) == len(all) || e.Why == "" {
			text := fmt.Sprintf("the exception for %s in %s covers nothing, or doesn't say why: remove or mend it", e.Name, e.File)
			kept = append(kept, Problem{Rule: "exception", File: e.File, Name: e.Name, Text: text})
		}
		all = kept
	}
	return all
}
