package main

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"time"

	"github.com/cuemby/warren/internal/daemon/tracing/tracetest"
)

// takeSpans runs a server that receives OpenTelemetry spans, and shows the received spans on
// request.
func takeSpans(ctx context.Context, _ io.Writer, args []string) error {
	if err := required(args, "the port"); err != nil {
		return err
	}
	server := &http.Server{Addr: ":" + args[0], Handler: tracetest.NewReceiver(), ReadHeaderTimeout: 10 * time.Second}
	defer context.AfterFunc(ctx, func() { server.Close() })()
	log.Printf("receiving spans on port %s", args[0])
	if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
