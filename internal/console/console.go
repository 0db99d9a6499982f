// Package console has the page that shows a mesh to people with a browser. It is static: all that
// it shows comes from the endpoints of the gateway that serves it.
//
// The source is in src. `npm ci && npm run build` writes dist, which is committed, so that a build
// of the program needs no npm.
package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"io/fs"
	"mime"
	"net/http"
	"path"
	"strconv"
	"strings"
)

//go:embed dist
var dist embed.FS

// policy lets the page load its own parts and nothing else. It may not run scripts that are written
// into it, and no other page may show it in a frame.
const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Page serves the page. It is an http.Handler.
type Page struct {
	parts map[string]part // by path
}

// part is a file of the page.
type part struct {
	media, tag  string
	plain, gzip []byte
}

// New reads and compresses the parts of the page.
func New() (*Page, error) {
	p := &Page{parts: make(map[string]part)}
	err := fs.WalkDir(dist, "dist", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := dist.ReadFile(name)
		if err != nil {
			return err
		}
		var small bytes.Buffer
		z, _ := gzip.NewWriterLevel(&small, gzip.BestCompression) // the level is valid
		_, _ = z.Write(text)                                      // a buffer takes everything
		_ = z.Close()
		sum := sha256.Sum256(text)
		at := "/" + strings.TrimPrefix(name, "dist/")
		if at == "/index.html" {
			at = "/"
		}
		p.parts[at] = part{
			media: mediaOf(name), tag: `"` + base64.RawURLEncoding.EncodeToString(sum[:12]) + `"`, plain: text, gzip: small.Bytes(),
		}
		return nil
	})
	return p, err
}

// mediaOf returns the media type of a file. The tables of the system may differ, so it has its own.
func mediaOf(name string) string {
	switch path.Ext(name) {
	case ".html":
		return "text/html; charset=utf-8"
	case ".js":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	}
	return "application/octet-stream"
}

// Wants reports whether a request is for the page or one of its parts. At /, only browsers get the
// page. Other programs do not ask for HTML.
func (p *Page) Wants(r *http.Request) bool {
	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return false
	}
	if r.URL.Path == "/" {
		return wantsHTML(r.Header.Get("Accept"))
	}
	_, known := p.parts[r.URL.Path]
	return known
}

func wantsHTML(accept string) bool {
	for one := range strings.SplitSeq(accept, ",") {
		if media, _, err := mime.ParseMediaType(one); err == nil && media == "text/html" {
			return true
		}
	}
	return false
}

// ServeHTTP serves a request that Wants has accepted.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	one := p.parts[r.URL.Path]
	h := w.Header()
	h.Set("Cache-Control", "no-cache") // the browser asks whether its copy is still right
	h.Set("ETag", one.tag)
	h.Add("Vary", "Accept, Accept-Encoding")
	h.Set("Content-Security-Policy", policy)
	h.Set("Cross-Origin-Opener-Policy", "same-origin")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("X-Content-Type-Options", "nosniff")
	if r.Header.Get("If-None-Match") == one.tag {
		w.WriteHeader(http.StatusNotModified)
		return
	}
	h.Set("Content-Type", one.media)
	body := one.plain
	if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		h.Set("Content-Encoding", "gzip")
		body = one.gzip
	}
	h.Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(http.StatusOK)
	_, _ = w.Write(body) // a client that is gone needs no error
}
