// Package webui serves the web page that shows a cluster.
//
// The page's source is in the folder page. `make build` compiles it to the folder dist, which is
// embedded here. Handler serves these files, and forwards the calls that the page makes to the API
// of the managers. It does not interpret the calls: the rights are those of whoever the transport
// identifies.
//
// Browsers allow only six connections over HTTP/1.1 to one server, for all windows together. So the
// page opens a WebSocket for each stream: see stream.go.
package webui
