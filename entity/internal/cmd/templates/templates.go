// Package templates has the projects with entities that the init command writes.
package templates

import "embed"

// FS has a folder for each template. The files end in .tmpl, so that Go and git do not act on go.mod and .gitignore.
//
//go:embed all:go all:python all:react all:typescript
var FS embed.FS
