package logforward

import (
	"bytes"
	"compress/flate"
	"compress/gzip"
	"compress/zlib"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"io"
	"regexp"
	"strings"
	"time"
)

// A message of GELF that is too large for a packet is sent in chunks. Docker uses the same size, which
// fits into the packets of most networks.
const (
	gelfChunk     = 1420
	gelfHeader    = 12
	gelfMaxChunks = 128
)

// openGELF connects with a receiver of the Graylog Extended Log Format
// (https://go2docs.graylog.org/current/getting_in_log_data/gelf.html).
func openGELF(ctx context.Context, r record) (sender, error) {
	to, err := r.Options.Address("gelf-address", "12201")
	if err != nil {
		return nil, err
	}
	conn, err := dial(ctx, to, nil)
	if err != nil {
		return nil, err
	}
	packets := to.Scheme == "udp"
	return &plain{conn: conn, packets: packets, encode: func(m message) ([][]byte, error) {
		if m.blank() { // Graylog logs an exception for each
			return nil, nil
		}
		text := gelfText(r, m)
		if !packets {
			return [][]byte{append(text, 0)}, nil
		}
		return gelfChunks(compressed(text, r.Options["gelf-compression-type"], r.Options.Int("gelf-compression-level", flate.BestSpeed)))
	}}, nil
}

func gelfText(r record, m message) []byte {
	fields := map[string]any{
		"version": "1.1", "host": r.Source.Host, "short_message": string(m.text), "level": m.severity(),
		"timestamp":     float64(m.at.UnixMilli()) / 1000,
		"_container_id": r.Source.ID, "_container_name": r.Source.Name, "_image_id": r.Source.ImageID, "_image_name": r.Source.Image,
		"_command": r.Source.Command, "_tag": r.Source.Tag, "_created": r.Source.Created.Format(time.RFC3339Nano),
	}
	for name, value := range r.Source.Attributes {
		fields[gelfField(name)] = value
	}
	text, _ := json.Marshal(fields) // texts and numbers can always be encoded
	return text
}

// notInGELFField matches the characters that GELF forbids in the name of a field.
var notInGELFField = regexp.MustCompile(`[^\w.-]`)

// gelfField returns the additional field for a label or a variable. The field _id is reserved.
func gelfField(name string) string {
	field := "_" + notInGELFField.ReplaceAllString(strings.TrimPrefix(name, "_"), "_")
	if field == "_id" {
		return "_label_id"
	}
	return field
}

func compressed(text []byte, kind string, level int) []byte {
	var packed bytes.Buffer
	var w io.WriteCloser
	var err error
	switch kind {
	case "none":
		return text
	case "zlib":
		w, err = zlib.NewWriterLevel(&packed, level)
	default:
		w, err = gzip.NewWriterLevel(&packed, level)
	}
	if err != nil {
		return text // Check has refused wrong levels
	}
	w.Write(text) //nolint:errcheck // a buffer accepts everything
	w.Close()
	return packed.Bytes()
}

// gelfChunks returns the packets of a message.
func gelfChunks(text []byte) ([][]byte, error) {
	if len(text) <= gelfChunk {
		return [][]byte{text}, nil
	}
	const most = gelfChunk - gelfHeader
	count := (len(text) + most - 1) / most
	if count > gelfMaxChunks {
		return nil, errors.New("a message is too large for GELF over UDP: select fewer labels and variables, or use tcp://")
	}
	id := make([]byte, 8)
	rand.Read(id)
	var chunks [][]byte
	for i := range count {
		chunk := append([]byte{0x1e, 0x0f}, id...)
		chunk = append(chunk, byte(i), byte(count))
		chunks = append(chunks, append(chunk, text[i*most:min((i+1)*most, len(text))]...))
	}
	return chunks, nil
}
