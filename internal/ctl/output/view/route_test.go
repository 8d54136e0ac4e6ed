package view

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	warrenv1 "github.com/cuemby/warren/proto/warren/v1"
)

func TestRoutesTable(t *testing.T) {
	in := func(d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }
	long := "no task receives requests: `warrenctl why shop` shows the reason"
	entries := []*warrenv1.RouteEntry{
		{
			Route: &warrenv1.Route{Host: "api.example.com", Path: "/v1", Port: 8080, Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_BOTH}, ServiceName: "api", Serving: 3,
			Certificate: &warrenv1.CertificateState{Issuer: "Let's Encrypt", ExpiresAt: in(61 * 24 * time.Hour)},
		},
		{Route: &warrenv1.Route{Host: "old.example.com", Scheme: warrenv1.RouteScheme_ROUTE_SCHEME_HTTP}, ServiceName: "old", Serving: 1},
		{
			Route: &warrenv1.Route{Host: "own.example.com", CertificateSecret: "site"}, ServiceName: "own", Serving: 1,
			Certificate: &warrenv1.CertificateState{Issuer: "Example CA", ExpiresAt: in(-time.Hour), FromSecret: true}, Problem: "its certificate has expired",
		},
		{
			Route: &warrenv1.Route{Host: "shop.example.com"}, ServiceName: "shop", Problem: long,
			Certificate: &warrenv1.CertificateState{RetryAt: in(10 * time.Minute)},
		},
		{Route: &warrenv1.Route{Host: "shop.internal"}, ServiceName: "shop", Serving: 1},
		{Route: &warrenv1.Route{Host: "*.xn--bcher-kva.internal"}, ServiceName: "shop", Serving: 1},
	}
	table(t, "routes", Routes(entries, now))
	golden(t, "route-problems", strings.Join(LongRouteProblems(entries), "\n")+"\n")
}
