// Command collector runs receivers of the OpenTelemetry Collector for the tests of the log drivers. It has
// its own go.mod, so that Warren does not depend on them.
//
//	collector otlp|fluentd ADDRESS
//
// It prints "ready", and then a line for each log record: the header X-Key, the attribute container_name
// and the text. It refuses a request with the text "refused", and answers the first request with the text
// "busy" by asking for a pause of two seconds.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/open-telemetry/opentelemetry-collector-contrib/receiver/fluentforwardreceiver"
	"go.opentelemetry.io/collector/client"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/receiver"
	"go.opentelemetry.io/collector/receiver/otlpreceiver"
	metricnoop "go.opentelemetry.io/otel/metric/noop"
	tracenoop "go.opentelemetry.io/otel/trace/noop"
	"go.uber.org/zap"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
)

type object = map[string]any

// host is a collector without extensions.
type host struct{}

func (host) GetExtensions() map[component.ID]component.Component { return nil }

func main() {
	factory, settings := fluentforwardreceiver.NewFactory(), object{"endpoint": os.Args[2]}
	if os.Args[1] == "otlp" {
		settings["include_metadata"] = true
		factory, settings = otlpreceiver.NewFactory(), object{"protocols": object{"http": settings}}
	}
	config := factory.CreateDefaultConfig()
	check(confmap.NewFromStringMap(settings).Unmarshal(config))
	next, err := consumer.NewLogs(consume)
	check(err)
	telemetry := component.TelemetrySettings{
		Logger: zap.NewNop(), MeterProvider: metricnoop.NewMeterProvider(), TracerProvider: tracenoop.NewTracerProvider(),
	}
	ctx := context.Background()
	r, err := factory.CreateLogs(ctx, receiver.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: telemetry}, config, next)
	check(err)
	check(r.Start(ctx, host{}))
	fmt.Println("ready")
	select {}
}

var wasBusy atomic.Bool

func consume(ctx context.Context, logs plog.Logs) error {
	key := strings.Join(client.FromContext(ctx).Metadata.Get("X-Key"), "")
	var text strings.Builder
	for _, record := range logs.ResourceLogs().At(0).ScopeLogs().At(0).LogRecords().All() {
		body := record.Body().AsString()
		if body == "refused" {
			return status.Error(codes.InvalidArgument, "refused")
		}
		if body == "busy" && !wasBusy.Swap(true) {
			busy, err := status.New(codes.ResourceExhausted, "busy").WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(2 * time.Second)})
			check(err)
			return busy.Err()
		}
		name, _ := record.Attributes().AsRaw()["container_name"].(string)
		fmt.Fprintf(&text, "%s|%s|%s\n", key, name, body)
	}
	fmt.Print(text.String())
	return nil
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
