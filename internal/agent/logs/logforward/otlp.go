package logforward

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	common "go.opentelemetry.io/proto/otlp/common/v1"
	logsv1 "go.opentelemetry.io/proto/otlp/logs/v1"
	resource "go.opentelemetry.io/proto/otlp/resource/v1"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// openOTLP returns a sender for OpenTelemetry's protocol over HTTP
// (https://opentelemetry.io/docs/specs/otlp/#otlphttp).
func openOTLP(r record) (sender, error) {
	secure, err := security(r, "otlp-tls-ca-cert", "otlp-tls-cert", "otlp-tls-key", r.Options.Bool("otlp-tls-skip-verify", false))
	if err != nil {
		return nil, err
	}
	to := strings.TrimSuffix(r.Options["otlp-endpoint"], "/")
	if !strings.HasSuffix(to, "/v1/logs") {
		to += "/v1/logs"
	}
	w, err := newWeb(to, secure, "")
	if err != nil {
		return nil, err
	}
	w.zip, w.timeout = r.Options["otlp-compression"] != "none", r.Options.Duration("otlp-timeout", 10*time.Second)
	if w.header, err = r.Options.Headers("otlp-headers"); err != nil {
		return nil, fmt.Errorf("otlp-headers %w", err)
	}
	w.accepted = otlpPartialSuccess
	w.header.Set("Content-Type", "application/x-protobuf")
	w.encode = func(messages []message) ([]byte, error) { return proto.Marshal(otlpData(r.Source, messages)) }
	return w, nil
}

// otlpPartialSuccess returns a partialError if an ExportLogsServiceResponse says that records were
// rejected. It does not use the generated type, whose package would add a gRPC gateway to the agent.
func otlpPartialSuccess(answer []byte) error {
	const partialSuccess, rejectedLogRecords, errorMessage = 1, 1, 2 // numbers of fields
	partial, _ := protowire.ConsumeBytes(protoField(answer, partialSuccess, protowire.BytesType))
	rejected, _ := protowire.ConsumeVarint(protoField(partial, rejectedLogRecords, protowire.VarintType))
	if rejected == 0 {
		return nil
	}
	text, _ := protowire.ConsumeBytes(protoField(partial, errorMessage, protowire.BytesType))
	return partialError{answerError{"the receiver has rejected them", string(text)}, int(min(rejected, math.MaxInt32))}
}

// protoField returns the encoded value of a field in a message of protobuf, or nil.
func protoField(message []byte, number protowire.Number, kind protowire.Type) []byte {
	for {
		n, k, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil
		}
		if n == number && k == kind {
			return message[protowire.SizeTag(n):size]
		}
		message = message[size:]
	}
}

// otlpData returns messages with the attributes of OpenTelemetry's semantic conventions. The result has
// the same encoding as an ExportLogsServiceRequest.
func otlpData(s source, messages []message) *logsv1.LogsData {
	records := make([]*logsv1.LogRecord, 0, len(messages))
	for _, m := range messages {
		records = append(records, &logsv1.LogRecord{
			TimeUnixNano: uint64(m.at.UnixNano()), ObservedTimeUnixNano: uint64(m.at.UnixNano()),
			Body: otlpValue(strings.ToValidUTF8(string(m.text), "\uFFFD")), Attributes: otlpAttributes(map[string]string{"log.iostream": m.stream()}),
		})
	}
	attributes := map[string]string{
		"service.name": s.Service, "service.namespace": s.Stack, "service.instance.id": s.ID, "host.name": s.Host,
		"container.id": s.ID, "container.name": s.Name, "container.image.name": s.Image, "container.image.id": s.ImageID, "log.tag": s.Tag,
	}
	maps.Copy(attributes, s.Attributes)
	return &logsv1.LogsData{ResourceLogs: []*logsv1.ResourceLogs{{
		Resource:  &resource.Resource{Attributes: otlpAttributes(attributes)},
		ScopeLogs: []*logsv1.ScopeLogs{{Scope: &common.InstrumentationScope{Name: "warren"}, LogRecords: records}},
	}}}
}

// otlpAttributes returns the attributes that are not empty, sorted by name.
func otlpAttributes(values map[string]string) []*common.KeyValue {
	var all []*common.KeyValue
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if values[name] != "" {
			all = append(all, &common.KeyValue{Key: name, Value: otlpValue(strings.ToValidUTF8(values[name], "\uFFFD"))})
		}
	}
	return all
}

func otlpValue(text string) *common.AnyValue {
	return &common.AnyValue{Value: &common.AnyValue_StringValue{StringValue: text}}
}
