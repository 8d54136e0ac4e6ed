package logforward

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"strconv"
	"time"

	"github.com/tinylib/msgp/msgp"
)

const (
	// ackTimeout limits the time until a receiver confirms a chunk. Fluentd does so when the chunk is in its
	// buffer.
	ackTimeout = time.Minute
	// firstAckTimeout is the time after which a receiver that has never confirmed a chunk counts as one that
	// sends no acknowledgements. It is shorter than stallTime.
	firstAckTimeout = 5 * time.Second
)

// maxAckElements limits the length of each text, list and map in a confirmation, for which the library
// would otherwise allocate as much memory as the receiver announces. The id of a chunk has 26 bytes.
const maxAckElements = 64

// fluentd speaks the forward protocol
// (https://github.com/fluent/fluentd/wiki/Forward-Protocol-Specification-v1).
type fluentd struct {
	record
	conn *stream
	acks *msgp.Reader // nil if the receiver must not confirm chunks
	// confirms is set if the receiver has confirmed a chunk of this task, also on an earlier connection.
	confirms *bool
	logger   *slog.Logger
}

func openFluentd(ctx context.Context, r record, confirms *bool, logger *slog.Logger) (sender, error) {
	to, err := r.Options.Address("fluentd-address", "24224")
	if err != nil {
		return nil, err
	}
	if to.Host == "" {
		to.Scheme, to.Host = "tcp", "127.0.0.1:24224"
	}
	var secure *tls.Config
	if to.Scheme == "tls" {
		secure = &tls.Config{MinVersion: tls.VersionTLS12}
	}
	conn, err := dial(ctx, to, secure)
	if err != nil {
		return nil, err
	}
	f := &fluentd{record: r, conn: conn, confirms: confirms, logger: logger}
	if r.Options.Bool("fluentd-request-ack", true) {
		f.acks = msgp.NewReader(conn)
		f.acks.SetMaxElements(maxAckElements)
		f.acks.SetMaxStringLength(maxAckElements)
		f.acks.SetMaxRecursionDepth(2)
		afterGrace(ctx, func() { conn.Close() }) // do not wait for a confirmation any more
	}
	return f, nil
}

func (f *fluentd) send(ctx context.Context, messages []message) error {
	id := rand.Text()
	text := msgp.AppendArrayHeader(nil, 3)
	text = msgp.AppendString(text, f.Source.Tag)
	text = msgp.AppendArrayHeader(text, uint32(len(messages)))
	for _, m := range messages {
		text = msgp.AppendArrayHeader(text, 2)
		text = f.appendTime(text, m.at)
		text = msgp.AppendMapStrStr(text, f.fields(m))
	}
	options := map[string]any{"size": len(messages)}
	if f.acks != nil {
		options["chunk"] = id
	}
	text, err := msgp.AppendMapStrIntf(text, options)
	if err != nil {
		return err
	}
	if err := f.conn.send(ctx, text); err != nil || f.acks == nil {
		return err
	}
	return f.awaitAck(id)
}

// awaitAck waits until the receiver confirms a chunk. Some receivers never do, and would get the same chunk
// again after each timeout. So if the receiver has not confirmed any chunk yet, awaitAck waits for an
// hour if the user has asked for acknowledgements. Otherwise the connection continues without them.
func (f *fluentd) awaitAck(id string) error {
	timeout := firstAckTimeout
	if *f.confirms {
		timeout = ackTimeout
	} else if f.Options.Has("fluentd-request-ack") {
		timeout = time.Hour
	}
	if err := f.conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	answer := map[string]any{}
	err := f.acks.ReadMapStrIntf(answer)
	if errors.Is(msgp.Cause(err), os.ErrDeadlineExceeded) {
		if timeout != firstAckTimeout {
			return fmt.Errorf("the receiver has not confirmed the output for %s", timeout)
		}
		f.logger.Warn("the receiver of a task's output sends no acknowledgements, so this connection continues without them")
		f.acks = nil
		return f.conn.SetReadDeadline(time.Time{})
	}
	if err != nil {
		return withoutAnswer(err)
	}
	if answer["ack"] != id {
		return errors.New("the receiver has confirmed another chunk")
	}
	*f.confirms = true
	return nil
}

func (f *fluentd) appendTime(text []byte, at time.Time) []byte {
	if !f.Options.Bool("fluentd-sub-second-precision", false) {
		return msgp.AppendInt64(text, at.Unix())
	}
	text = append(text, 0xd7, 0) // EventTime: eight bytes of the extension type 0
	text = binary.BigEndian.AppendUint32(text, uint32(at.Unix()))
	return binary.BigEndian.AppendUint32(text, uint32(at.Nanosecond()))
}

// fields returns the record of a message, with the names that Docker uses.
func (f *fluentd) fields(m message) map[string]string {
	fields := map[string]string{"container_id": f.Source.ID, "container_name": f.Source.Name, "source": m.stream(), "log": string(m.text)}
	if f.Spec["container-name"] == "docker" {
		fields["container_name"] = "/" + f.Source.Name
	}
	maps.Copy(fields, f.Source.Attributes)
	if m.part != nil {
		fields["partial_message"], fields["partial_id"] = "true", f.Source.ID+"-"+m.part.id
		fields["partial_ordinal"], fields["partial_last"] = strconv.Itoa(m.part.ordinal), strconv.FormatBool(!m.more)
	}
	return fields
}

func (f *fluentd) stream() *stream {
	if f.acks != nil {
		return nil
	}
	return f.conn
}

func (f *fluentd) close() { f.conn.Close() }
