package dashboard

import (
	"html/template"
	"net/http"
)

// message is a page with a few sentences.
type message struct {
	Title        string
	Text         []string
	Command      string // empty: none
	Link, Action string // empty: no link
}

var messagePage = template.Must(template.New("").Parse(`<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Warren</title>
<body style="font: 16px/1.5 system-ui, sans-serif; max-width: 40em; margin: 15vh auto; padding: 0 1em">
<h1 style="font-size: 1.4em">{{.Title}}</h1>
{{range .Text}}<p>{{.}}</p>
{{end}}{{if .Command}}<pre style="white-space: pre-wrap; overflow-wrap: anywhere">{{.Command}}</pre>
{{end}}{{if .Link}}<p><a href="{{.Link}}">{{.Action}}</a></p>
{{end}}`))

func show(w http.ResponseWriter, status int, m message) {
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.Header().Set("Cache-Control", "no-store")
	w.WriteHeader(status)
	_ = messagePage.Execute(w, m) // the browser may be closed
}
