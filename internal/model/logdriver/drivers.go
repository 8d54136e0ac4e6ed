package logdriver

import (
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/cuemby/warren/internal/texts"
	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

// driver describes a driver that sends output to another system.
type driver struct {
	value   warrenv1.LogDriver
	name    string
	options map[string]option // without those in `common`
	needs   []string          // options that must be set
	// together checks options that depend on each other.
	together func(Options) error
}

// option describes an option of a driver.
type option struct {
	// check returns an error that continues the sentence "VALUE …". Nil accepts each value.
	check func(value string) error
	// unused is the reason why the option changes nothing, or empty. Users see it as a warning.
	unused string
	// implied is set if the option changes nothing, but no user needs a warning: the option limits how
	// a program waits for a receiver, or how much output is kept meanwhile. Warren's programs never
	// wait, and the node keeps the output in its files until the receiver has it.
	implied bool
	// path is set if the value is the path of a file on the node.
	path bool
	// secret is set if the value can contain a password or a token. Errors do not quote it.
	secret bool
	// receiver is set if the value is an address to which the agent connects. If `usual` is set, the
	// agent connects to this address when the option is missing.
	receiver bool
	usual    string
}

// common contains the options that all drivers have.
var common = map[string]option{
	"tag":          {check: checkTemplate},
	"labels":       {},
	"labels-regex": {check: checkPattern},
	"env":          {},
	"env-regex":    {check: checkPattern},
	// Docker has neither of the next two options.
	"container-name":       {check: oneOf("short", "docker")},
	"max-lines-per-second": {check: number(0, 1<<30)},
	"mode":                 {check: oneOf("blocking", "non-blocking"), implied: true},
	"max-buffer-size":      {check: checkSize, implied: true},
	"cache-disabled":       {check: checkBool, unused: "`warrenctl logs` reads the files of the node, which are also the buffer for the receiver"},
	"cache-compress":       {check: checkBool, unused: "the node does not compress its files"},
}

var drivers = []driver{
	{value: warrenv1.LogDriver_LOG_DRIVER_SYSLOG, name: "syslog", options: map[string]option{
		"syslog-address":         {check: address("udp", "tcp", "tcp+tls", "unix", "unixgram"), receiver: true, usual: "unix:///dev/log"},
		"syslog-facility":        {check: func(value string) error { _, err := Facility(value); return err }},
		"syslog-format":          {check: oneOf("rfc3164", "rfc5424", "rfc5424micro")},
		"syslog-tls-ca-cert":     file,
		"syslog-tls-cert":        file,
		"syslog-tls-key":         file,
		"syslog-tls-skip-verify": {check: checkBool},
		"syslog-max-line-size":   {check: checkLineSize}, // Docker has no such option
	}},
	{value: warrenv1.LogDriver_LOG_DRIVER_GELF, name: "gelf", needs: []string{"gelf-address"}, options: map[string]option{
		"gelf-address":             {check: address("udp", "tcp"), receiver: true},
		"gelf-compression-type":    {check: oneOf("gzip", "zlib", "none")},
		"gelf-compression-level":   {check: number(-1, 9)},
		"gelf-tcp-max-reconnect":   {check: number(0, 1<<31), implied: true},
		"gelf-tcp-reconnect-delay": {check: number(0, 1<<31), implied: true},
	}, together: func(o Options) error {
		if to, _ := o.Address("gelf-address", ""); to.Scheme == "tcp" && (o.Has("gelf-compression-type") || o.Has("gelf-compression-level")) {
			return fmt.Errorf("gelf compresses only packets of UDP: remove gelf-compression-type and gelf-compression-level, or write udp:// in gelf-address")
		}
		return nil
	}},
	{value: warrenv1.LogDriver_LOG_DRIVER_FLUENTD, name: "fluentd", options: map[string]option{
		"fluentd-address":                  {check: address("tcp", "tls", "unix"), receiver: true, usual: "tcp://127.0.0.1:24224"},
		"fluentd-request-ack":              {check: checkBool},
		"fluentd-sub-second-precision":     {check: checkBool},
		"fluentd-async":                    {check: checkBool, implied: true},
		"fluentd-async-connect":            {check: checkBool, implied: true}, // the former name of fluentd-async
		"fluentd-async-reconnect-interval": {check: checkDuration, implied: true},
		"fluentd-buffer-limit":             {check: checkSize, implied: true},
		"fluentd-max-retries":              {check: number(0, 1<<32), implied: true},
		"fluentd-retry-wait":               {check: checkDuration, implied: true},
		"fluentd-write-timeout":            {check: checkDuration, implied: true},
		"fluentd-read-timeout":             {check: checkDuration, implied: true},
	}},
	{value: warrenv1.LogDriver_LOG_DRIVER_LOKI, name: "loki", needs: []string{"loki-url"}, options: map[string]option{
		"loki-url":                      {check: checkURL, secret: true, receiver: true},
		"loki-external-labels":          {check: checkLabels},
		"loki-tenant-id":                {},
		"loki-timeout":                  {check: checkDuration},
		"loki-proxy-url":                {check: checkURL, secret: true, receiver: true},
		"loki-tls-ca-file":              file,
		"loki-tls-cert-file":            file,
		"loki-tls-key-file":             file,
		"loki-tls-server-name":          {},
		"loki-tls-insecure-skip-verify": {check: checkBool},
		"loki-batch-wait":               {check: checkDuration, unused: "the node sends each line at once, and further lines together while Loki answers"},
		"loki-batch-size":               {check: number(0, 1<<31), unused: "the node chooses the size"},
		"loki-min-backoff":              {check: checkDuration, implied: true},
		"loki-max-backoff":              {check: checkDuration, implied: true},
		"loki-retries":                  {check: number(0, 1<<31), implied: true},
		"loki-pipeline-stages":          {unused: unchanged},
		"loki-pipeline-stage-file":      {unused: unchanged},
		"loki-relabel-config":           {unused: "the labels are not renamed: choose them with loki-external-labels, labels and env"},
		"no-file":                       {check: checkBool, unused: "`warrenctl logs` reads the files of the node, which are also the buffer for the receiver"},
		"keep-file":                     {check: checkBool, unused: "the node keeps the output of ended tasks"},
	}},
	{value: warrenv1.LogDriver_LOG_DRIVER_SPLUNK, name: "splunk", needs: []string{"splunk-url", "splunk-token"}, options: map[string]option{
		"splunk-url":                  {check: checkOrigin, receiver: true},
		"splunk-token":                {secret: true},
		"splunk-source":               {},
		"splunk-sourcetype":           {},
		"splunk-index":                {},
		"splunk-capath":               file,
		"splunk-caname":               {},
		"splunk-insecureskipverify":   {check: checkBool},
		"splunk-format":               {check: oneOf("inline", "json", "raw")},
		"splunk-gzip":                 {check: checkBool},
		"splunk-gzip-level":           {check: number(-1, 9)},
		"splunk-index-acknowledgment": {check: checkBool},
		"splunk-verify-connection":    {check: checkBool, unused: "tasks start also while Splunk is away"},
	}},
	{value: warrenv1.LogDriver_LOG_DRIVER_JOURNALD, name: "journald"},
	// Docker has no driver for OpenTelemetry. The options are named after those of the OpenTelemetry
	// exporters (https://opentelemetry.io/docs/specs/otel/protocol/exporter/).
	{value: warrenv1.LogDriver_LOG_DRIVER_OTLP, name: "otlp", needs: []string{"otlp-endpoint"}, options: map[string]option{
		"otlp-endpoint":        {check: checkURL, receiver: true},
		"otlp-headers":         {check: checkHeaders, secret: true},
		"otlp-compression":     {check: oneOf("gzip", "none")},
		"otlp-timeout":         {check: checkDuration},
		"otlp-tls-ca-cert":     file,
		"otlp-tls-cert":        file,
		"otlp-tls-key":         file,
		"otlp-tls-skip-verify": {check: checkBool},
	}},
}

const unchanged = "the node sends the lines unchanged: change them in Loki, or send them through Grafana Alloy"

var file = option{check: checkPath, path: true}

// Names returns the names of the drivers that send output to another system.
func Names() []string {
	var names []string
	for _, d := range drivers {
		names = append(names, d.name)
	}
	return names
}

// lokiPlugin matches the names of Grafana's plugin for Docker. They can have a tag, as images do.
var lokiPlugin = regexp.MustCompile(`^(loki|(docker\.io/)?grafana/loki-docker-driver)(:[\w.-]+)?$`)

// ByName returns the driver with this name. ok is false if there is none.
func ByName(name string) (value warrenv1.LogDriver, ok bool) {
	if lokiPlugin.MatchString(name) {
		return warrenv1.LogDriver_LOG_DRIVER_LOKI, true
	}
	for _, d := range drivers {
		if d.name == name {
			return d.value, true
		}
	}
	return warrenv1.LogDriver_LOG_DRIVER_UNSPECIFIED, false
}

// Name returns the name of a driver. It is empty for drivers that send nothing.
func Name(value warrenv1.LogDriver) string { return find(value).name }

// Forwards reports whether a driver sends the output to another system.
func Forwards(value warrenv1.LogDriver) bool { return Name(value) != "" }

func find(value warrenv1.LogDriver) driver {
	for _, d := range drivers {
		if d.value == value {
			return d
		}
	}
	return driver{}
}

// lookup returns an option of the driver.
func (d driver) lookup(name string) (option, bool) {
	if o, ok := common[name]; ok && d.name != "" {
		return o, true
	}
	o, ok := d.options[name]
	return o, ok
}

// Unused returns the reason why an option changes nothing, or an empty string.
func Unused(value warrenv1.LogDriver, name string) string {
	o, _ := find(value).lookup(name)
	return o.unused
}

// Exposed returns the options with a password or a token that is not in a secret, sorted.
func Exposed(value warrenv1.LogDriver, options Options) []string {
	d := find(value)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(options)), func(name string) bool {
		o, _ := d.lookup(name)
		return !o.exposed(options[name])
	})
}

// Check returns errors for users about options that the driver does not have, that have wrong values,
// or that are missing.
func Check(value warrenv1.LogDriver, options Options) (wrong []error) {
	d := find(value)
	for _, name := range slices.Sorted(maps.Keys(options)) {
		o, known := d.lookup(name)
		switch {
		case !known && d.name == "":
			wrong = append(wrong, fmt.Errorf("the log driver has no option %s: its options are max-size and max-file; drivers that send the output to another system, such as syslog, have more", texts.Shorten(name, 80)))
		case !known:
			wrong = append(wrong, fmt.Errorf("%s has no option %s: its options are %s", d.name, texts.Shorten(name, 80), d.known()))
		default:
			if err := o.problem(options[name]); err != nil {
				value := strconv.Quote(texts.Shorten(options[name], 80))
				if o.secret {
					value = "the value"
				}
				wrong = append(wrong, fmt.Errorf("%s: %s %w", name, value, err))
			}
		}
	}
	for _, name := range d.needs {
		if options[name] == "" {
			wrong = append(wrong, fmt.Errorf("%s needs the option %s", d.name, name))
		}
	}
	if len(wrong) == 0 && d.together != nil {
		if err := d.together(options); err != nil {
			wrong = append(wrong, err)
		}
	}
	return wrong
}

// known returns the options that change something, for messages.
func (d driver) known() string {
	names := []string{"max-size", "max-file"}
	for _, all := range []map[string]option{d.options, common} {
		for name, o := range all {
			if o.unused == "" && !o.implied {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return strings.Join(names, ", ")
}

// NodeAccess returns the sockets and files of the node that a driver uses, such as "/dev/log".
func NodeAccess(value warrenv1.LogDriver, options Options) []string {
	d := find(value)
	var used []string
	for _, name := range slices.Sorted(maps.Keys(options)) {
		o, _ := d.lookup(name)
		if to, err := options.Address(name, ""); err == nil && to.Local() {
			used = append(used, to.Host)
		} else if o.path && path.IsAbs(options[name]) {
			used = append(used, options[name])
		}
	}
	return used
}
