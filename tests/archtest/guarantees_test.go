package archtest

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// TestGuaranteesNameTheirTests checks that each row of the table of guarantees links to a test,
// and that the linked file declares it.
func TestGuaranteesNameTheirTests(t *testing.T) {
	dir := filepath.Join(repoRoot, "docs", "concepts")
	page, err := os.ReadFile(filepath.Join(dir, "guarantees.md"))
	if err != nil {
		t.Fatal(err)
	}
	headers := regexp.MustCompile(`(?m)^.*\n\|---.*$`)
	rows := regexp.MustCompile(`(?m)^.*\|.*$`).FindAllString(headers.ReplaceAllString(string(page), ""), -1)
	if len(rows) == 0 {
		t.Fatal("guarantees.md has no table")
	}
	testLink := regexp.MustCompile("\\[`(Test\\w+)`\\]\\(([^)]+)\\)")
	for _, row := range rows {
		links := testLink.FindAllStringSubmatch(row, -1)
		if len(links) == 0 {
			t.Errorf("this guarantee names no test: %s", row)
		}
		for _, link := range links {
			name, file := link[1], link[2]
			source, err := os.ReadFile(filepath.Join(dir, file))
			if err != nil {
				t.Errorf("%s: %v", name, err)
			} else if !strings.Contains(string(source), "\nfunc "+name+"(") {
				t.Errorf("%s does not declare %s", file, name)
			}
		}
	}
}
