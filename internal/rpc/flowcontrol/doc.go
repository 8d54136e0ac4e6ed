// Package flowcontrol limits how much one side of a stream may send before the other side has used
// it.
//
// HTTP/2 limits this too (flow control), but a stream with much data in both directions needs a
// limit of its own. Go's HTTP/2 server sends the frames of a stream in the order in which they were
// queued (writeQueue in net/http, h2_bundle.go). While a DATA frame waits because the client does
// not read, the stream's WINDOW_UPDATE frames wait behind it, so the client can soon send nothing
// more. A client that must send before it can read more, such as an agent that runs cat, then waits
// forever. With an allowance, the server never sends more than the client can store, so no DATA
// frame waits.
//
// An allowance also keeps the way free for small messages, such as a signal for a program that does
// not read its input.
//
// Receiver tells the other side how much it may send in total, like MAX_DATA in QUIC (RFC 9000,
// section 4.1). Sender waits when it has sent that much.
package flowcontrol
