package api

import (
	"bufio"
	"context"
	"errors"
	"io"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"

	"github.com/cuemby/warren/internal/rpc"
)

// codecs are the encodings of the API: binary and JSON.
func codecs() connecthttp.Option {
	json := connectproto.NewJSONCodec()
	json.UnmarshalOptions.DiscardUnknown = false
	return connecthttp.WithCodecs(countingCodec{rpc.Binary, checkBinary}, countingCodec{strictJSON{json}, checkJSON})
}

// strictJSON is the JSON codec of the API. Unlike Connect's default codec, it refuses unknown
// fields. Otherwise a mistyped field name would be ignored, and the field would have its default
// value. It accepts an empty request body.
type strictJSON struct{ connect.StableCodec }

// UnmarshalRead implements connect.Codec.
func (c strictJSON) UnmarshalRead(ctx context.Context, src io.Reader, message any) error {
	body := bufio.NewReader(src)
	if _, err := body.Peek(1); errors.Is(err, io.EOF) {
		return nil
	}
	return c.StableCodec.UnmarshalRead(ctx, body, message)
}
