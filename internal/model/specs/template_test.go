package specs_test

import (
	"cmp"
	"errors"
	"strings"
	"testing"

	"github.com/cuemby/warren/internal/model/specs"
)

// callTemplate is the function for env, secret and config in tests.
func callTemplate(function, argument string) (string, error) {
	values := map[string]string{"env HOST": "consul", "env MODE": "fast", "secret token": "s3cret{{", "config big": strings.Repeat("x", 1<<20)}
	if function != "env" && values[function+" "+argument] == "" {
		return "", errors.New("no " + function + " " + argument)
	}
	return values[function+" "+argument], nil
}

// The expected results are those of Go's package text/template with the functions of Docker Swarm.
func TestTemplateResults(t *testing.T) {
	names := specs.Names{ServiceID: "id", ServiceName: "shop_web", TaskID: "t1", Slot: 2, NodeHostname: "n1", ServiceLabels: map[string]string{"b.c": "2", "a": "1"}}
	for text, want := range map[string]string{
		"":                                   "",
		"plain } text } with { braces {":     "plain } text } with { braces {",
		"not closed: {{ .Service.Name":       "not closed: {{ .Service.Name",
		`{{.Service.Name}}.{{ .Task.Slot }}`: "shop_web.2",
		"a\n  {{- /* a comment */ -}}\n  b":  "ab",
		`{{"{{"}} {{ "}}" }} {{` + "`a\"`}}": `{{ }} a"`,
		`{{secret "token"}}.{{env "NONE"}}`:  "s3cret{{.",
		`{{/* 19" }} */}}{{env "HOST"}}`:     "consul",
		"host\n{{- if env \"HOST\" }}\nis {{ env \"HOST\" }}\n{{- end }}\nend":                                                       "host\nis consul\nend",
		"host\n{{- if env \"NONE\" }}\nis {{ env \"NONE\" }}\n{{- end }}\nend":                                                       "host\nend",
		`{{if eq .Task.Slot "1"}}first{{else if eq (env "MODE") "slow" "fast"}}fast{{else}}other{{end}}`:                             "fast",
		`{{if eq .Task.Slot 1}}first{{else if not (env "MODE")}}no mode{{else}}other{{end}}`:                                         "other",
		`{{if and (env "NONE") (secret "missing")}}a{{end}}{{if or (env "MODE") (secret "missing")}}b{{end}}`:                        "b",
		`{{if ne .Node.Hostname "n1"}}{{if env "MODE"}}a{{else}}b{{end}}{{else}}{{if env "MODE"}}c{{end}}d{{end}}`:                   "cd",
		`{{-.Task.Slot}}{{ /* a comment */ }}{{env "MODE"-}} !`:                                                                      "2fast!", // text/template would refuse this
		`{{with $x := env "MODE"}}{{printf "%5s|" $x}}{{$.Task.Slot}}{{end}}{{join "," .Service.ID .Task.Name}}`:                     " fast|2id,shop_web.2.t1",
		`{{define "a"}}{{.Hostname}}{{end}}{{template "a" .Node}} {{.Node.Platform.OS | len}}`:                                       "n1 5",
		`{{range $k, $v := .Service.Labels}}{{$k}}={{$v}}{{.}},{{end}}{{.Service.Labels.a}}`:                                         "a=11,b.c=22,1",
		`{{with .Node}}{{range $.Service.Labels}}{{.}}{{end}}{{end}}{{index .Service.Labels "b.c"}}{{index .Service.Labels "none"}}`: "122",
		`{{or (env "NONE") "default"}} {{eq "a" "b"}}`:                                                                               "default false",
	} {
		template, err := specs.ParseTemplate(text)
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		if got, err := template.Execute(names, callTemplate); err != nil || got != want {
			t.Errorf("%q: got %q, %v, want %q", text, got, err, want)
		}
	}
}

func TestTemplateErrors(t *testing.T) {
	for text, want := range map[string]string{
		"a\nb {{range .Service.Name}}{{end}}":                                            "line 2: {{range .Service.Name}} is not supported",
		strings.Repeat(`{{range $.Service.Labels}}`, 31) + strings.Repeat(`{{end}}`, 31): "contains too much",
		`{{range 1000000000000}}{{end}}`:                                                 "is not supported",
		`{{define "a"}}{{template "a"}}{{end}}{{template "a"}}`:                          `{{template "a"}} calls itself`,
		`{{printf "%999999999d" 1}}`:                                                     "at most 99",
		`{{$x := config "big"}}` + strings.Repeat(`{{$x = print $x $x}}`, 40):            "too large",
		`{{env}}`:                                      "{{env}} is not supported",
		"a\n{{env \"A}}\n{{env \"B\"}}":                `line 2: unterminated quoted string`,
		`{{if .Service.Colour}}{{end}}`:                "{{.Service.Colour}} is not known",
		"{{if env \"A\"}}\n{{if env \"B\"}}\n{{end}}":  "line 3: {{end}} is missing",
		"a{{end}}":                                     "unexpected {{end}}",
		`{{if env "A"}}{{else}}{{else}}{{end}}`:        "expected end; found {{else}}",
		"{{if}}a{{end}}":                               "missing value for if",
		strings.Repeat(`{{if env "A"}}`, 10_000):       "{{end}} is missing",
		strings.Repeat(`{{if env "A"}}`, 10_001):       "the limit is 10000 times",
		"{{not " + strings.Repeat("(", 100_000) + "}}": "max expression depth exceeded",
		`{{secret "missing"}}`:                         "no secret missing",
		strings.Repeat(`{{config "big"}}`, 5):          "too large",
	} {
		template, err := specs.ParseTemplate(text)
		if err = cmp.Or(specs.CheckTemplateSize(text), err); err == nil {
			_, err = template.Execute(specs.Names{}, callTemplate)
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: got error %.300v, want %q", text, err, want)
		}
	}
}

func TestSecretTemplateErrorQuotesNothing(t *testing.T) {
	for id, quotes := range map[string]bool{"config/a": true, "secret/a": false} {
		_, err := specs.ParseSecretTemplate(id, "a\n{{range \"hunter2\"}}{{end}}")
		if err == nil || !strings.Contains(err.Error(), "line 2") || strings.Contains(err.Error(), "hunter2") != quotes {
			t.Errorf("%s: got %v", id, err)
		}
	}
}

func TestSecretTemplateErrorContainsNoComputedValue(t *testing.T) {
	for _, text := range []string{`{{config (secret "token")}}`, `{{index (secret "token") "x"}}`, `{{with secret "token"}}{{.x}}{{end}}`} {
		for _, id := range []string{"config/a", "secret/a"} {
			template, err := specs.ParseSecretTemplate(id, text)
			if err != nil {
				t.Fatal(err)
			}
			_, err = template.Execute(specs.Names{}, func(function, _ string) (string, error) {
				if function == "config" {
					return "", errors.New("missing")
				}
				return "hunter2", nil
			})
			if err == nil || strings.Contains(err.Error(), "hunter2") {
				t.Errorf("%s in %s: got %v", text, id, err)
			}
		}
	}
}

func FuzzParseTemplate(f *testing.F) {
	f.Add(`{{if eq .Task.Slot "1"}}a{{else if env "A"}}b{{- end -}} {{"\"}}"}}`)
	f.Add("{{- /* }} */}}{{if (not (env `A`))}}")
	f.Fuzz(func(t *testing.T, text string) {
		template, err := specs.ParseTemplate(text)
		if err != nil {
			return
		}
		got, err := template.Execute(specs.Names{}, func(string, string) (string, error) { return "", nil })
		if !strings.Contains(text, "{{") && (err != nil || got != text) {
			t.Errorf("%q became %q, %v", text, got, err)
		}
	})
}
