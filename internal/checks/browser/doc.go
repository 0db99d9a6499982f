// Package browser tests the console in Chromium, against real processes. `.ci/run browser` runs it.
// It is a module of its own, so that nobody else needs the library that drives the browser.
//
// The tests need Chromium on the PATH, and the file axe.min.js of the npm package axe-core, whose
// path is in AXE. With SCREENSHOTS=DIR they write the pictures of docs/console.md to DIR, and with
// LAYOUTS=DIR one of each view on each screen, to look at after a change.
package browser
