package client

import (
	"testing"

	"github.com/cuemby/warren/proto/warren/v1/warrenv1connect"
)

func TestProcedureAt(t *testing.T) {
	for path, want := range map[string]procedure{
		warrenv1connect.ServiceServiceListServicesProcedure:  {repeatable: true, unary: true},
		warrenv1connect.ServiceServiceCreateServiceProcedure: {unary: true},
		warrenv1connect.ServiceServiceWatchServiceProcedure:  {repeatable: true, stream: true},
		warrenv1connect.ExecServiceCopyFromTaskProcedure:     {stream: true, download: true},

		"/warren.v1.ServiceService/Missing": {},
		"/warren.v1.Service/spec":           {},
		"/v2/shop/blobs/uploads/":           {},
		"/":                                 {},
	} {
		if got := procedureAt(path); got != want {
			t.Errorf("%s: got %+v, want %+v", path, got, want)
		}
	}
}
