package logdriver

import (
	"maps"
	"strings"
	"testing"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestCheckDriverOptions(t *testing.T) {
	for _, c := range []struct {
		driver  string
		options Options
		want    string // the beginnings of the errors, or nothing
	}{
		{"syslog", nil, ""},
		{"syslog", Options{"syslog-address": "tcp+tls://logs:6514", "syslog-facility": "local3", "syslog-format": "rfc5424micro", "tag": "{{.Name}}", "mode": "non-blocking", "max-buffer-size": "4m"}, ""},
		{"syslog", Options{"syslog-address": "unix:///dev/log", "syslog-facility": "23"}, ""},
		{"syslog", Options{"syslog-address": "http://logs"}, `syslog-address: "http://logs" must be an address such as udp://logs.example.com:5140`},
		{"syslog", Options{"syslog-address": "unix://"}, `syslog-address: "unix://" must contain the path of a socket`},
		{"syslog", Options{"syslog-address": "udp://"}, `syslog-address: "udp://" must consist of a host and a port`},
		{"syslog", Options{"syslog-facility": "local9"}, `syslog-facility: "local9" must be a facility`},
		{"syslog", Options{"syslog-tag": "x"}, `syslog has no option syslog-tag: its options are container-name, env, env-regex, labels, labels-regex, max-file`},
		{"syslog", Options{"tag": "{{.Nmae}}"}, `tag: "{{.Nmae}}" is not a template`},
		{"syslog", Options{"tag": "{{range 9}}x{{end}}"}, `tag: "{{range 9}}x{{end}}" is not a template`},
		{"syslog", Options{"syslog-tls-key": "key.pem"}, `syslog-tls-key: "key.pem" must be the absolute path`},
		{"gelf", nil, "gelf needs the option gelf-address"},
		{"gelf", Options{"gelf-address": "udp://10.0.0.1:12201", "gelf-compression-type": "none"}, ""},
		{"gelf", Options{"gelf-address": "tcp://10.0.0.1:12201", "gelf-compression-type": "none"}, "gelf compresses only packets of UDP"},
		{"fluentd", Options{"fluentd-address": "localhost:24224", "fluentd-async": "true", "labels": "a,b"}, ""},
		{"fluentd", Options{"fluentd-async": "maybe"}, `fluentd-async: "maybe" must be true or false`},
		{"loki", Options{"loki-url": "https://u:secret@loki/loki/api/v1/push", "loki-external-labels": "job=x,name={{.Name}}"}, ""},
		{"loki", Options{"loki-url": "u:secret@loki"}, "loki-url: the value must be an address"},
		{"loki", Options{"loki-url": "https://u:p@loki:3100/team@eu/push"}, ""},
		{"loki", Options{"loki-url": "https://u:p@loki.test/push?team=a@b"}, ""},
		{"loki", Options{"loki-url": "https://u:p@ss/word@loki/push"}, "loki-url: the value is ambiguous"},
		{"splunk", Options{"splunk-url": "https://splunk:8088"}, "splunk needs the option splunk-token"},
		{"splunk", Options{"splunk-url": "https://splunk:8088/x", "splunk-token": "t"}, "splunk-url:"},
		{"journald", Options{"env-regex": "("}, `env-regex: "(" is not a regular expression`},
		{"otlp", Options{"otlp-endpoint": "http://collector:4318", "otlp-headers": "a=b"}, ""},
		{"otlp", Options{"otlp-endpoint": "http://collector:4318", "otlp-headers": "a=b\nc"}, "otlp-headers: the value must be a list of HTTP headers"},
		{"syslog", Options{"syslog-max-line-size": "10"}, `syslog-max-line-size: "10" must be a size from`},
		{"fluentd", Options{"container-name": "long"}, `container-name: "long" must be one of: short, docker`},
	} {
		driver, ok := ByName(c.driver)
		if !ok || Name(driver) != c.driver {
			t.Fatalf("driver %s: got %v", c.driver, driver)
		}
		var got []string
		for _, err := range Check(driver, c.options) {
			got = append(got, err.Error())
		}
		if text := strings.Join(got, "; "); (c.want == "") != (text == "") || !strings.HasPrefix(text, c.want) {
			t.Errorf("%s %v: got %q, want %q", c.driver, c.options, text, c.want)
		}
	}
	if wrong := Check(warrenv1.LogDriver_LOG_DRIVER_FILE, Options{"tag": "x"}); len(wrong) != 1 {
		t.Errorf("option of a driver that sends nothing: got %v", wrong)
	}
}

func TestAddressOfReceiver(t *testing.T) {
	for text, want := range map[string]string{
		"":               "://",
		"localhost":      "tcp://localhost:24224",
		"tls://a:1":      "tls://a:1",
		"tcp://[::1]":    "tcp://[::1]:24224",
		"unix:///run/fl": "unix:///run/fl",
	} {
		if got, err := (Options{"a": text}).Address("a", "24224"); err != nil || got.String() != want {
			t.Errorf("%q: got %s, %v, want %s", text, got, err, want)
		}
	}
	syslog := warrenv1.LogDriver_LOG_DRIVER_SYSLOG
	if used := NodeAccess(syslog, Options{"syslog-address": "unix:///dev/log", "syslog-tls-key": "/k", "tag": "/x"}); strings.Join(used, " ") != "/dev/log /k" {
		t.Errorf("access to the node: got %q", used)
	}
}

func TestTemplatesAndAttributesOfContainer(t *testing.T) {
	info := Info{
		ContainerID: "0123456789abcdef", ContainerName: "web.1", ContainerImageName: "app:1", ContainerImageID: "sha256:abcdefabcdefabcd", NodeHostname: "m1",
		ContainerCommand: []string{"run", "-x"}, ContainerEnv: []string{"MODE=fast", "team=env"}, ContainerLabels: map[string]string{"team": "shop", "a.b": "c"},
		Config: Options{"labels": "team,a.b,none", "env-regex": "^(MODE|team)$"},
	}
	for text, want := range map[string]string{
		"plain {":                          "plain {",
		"{{.ImageName}}/{{.Name}}/{{.ID}}": "app:1/web.1/0123456789ab",
		`{{index .ContainerLabels "a.b"}}{{.ImageID}}`:               "cabcdefabcdef",
		"{{(.ExtraAttributes nil).MODE}} {{.Command}} {{.Hostname}}": "fast run -x m1",
		`{{with index .ContainerLabels "gone"}}x{{end}}`:             "",
		`{{define "x"}}{{end}}`:                                      "",
		`{{truncate .FullID 3 | upper}}`:                             "012",
	} {
		if got, err := info.Expand(text); err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", text, got, err, want)
		}
	}
	if _, err := info.Expand(`{{printf "%9999d" 1}}`); err == nil {
		t.Error("a template with a very long result: got no error")
	}
	want := map[string]string{"team!": "env", "a.b!": "c", "MODE!": "fast"}
	if got := info.ExtraAttributes(func(name string) string { return name + "!" }); !maps.Equal(got, want) {
		t.Errorf("got the attributes %v, want %v", got, want)
	}
}

func TestNamesOfLokiPlugin(t *testing.T) {
	for name, want := range map[string]bool{
		"loki:latest": true, "grafana/loki-docker-driver:3.3.2-arm64": true, "other/loki": false, "syslog:latest": false,
	} {
		if driver, ok := ByName(name); ok != want || ok && Name(driver) != "loki" {
			t.Errorf("%s: got %v", name, driver)
		}
	}
}
