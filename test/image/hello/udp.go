package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"os"
	"strconv"
	"time"
)

const maxPacket = 64 << 10

// echoPackets answers every UDP packet. An answer is at least as large as the packet.
func echoPackets(ctx context.Context, _ io.Writer, args []string) error {
	if err := required(args, "the port"); err != nil {
		return err
	}
	me, err := self()
	if err != nil {
		return err
	}
	socket, err := new(net.ListenConfig).ListenPacket(ctx, "udp", ":"+args[0])
	if err != nil {
		return err
	}
	log.Printf("version %s listening on UDP port %s", me.version, args[0])
	return echoOn(ctx, socket, me)
}

func echoOn(ctx context.Context, socket net.PacketConn, me answerer) error {
	defer socket.Close()
	defer context.AfterFunc(ctx, func() { socket.Close() })()
	packet := make([]byte, maxPacket)
	for {
		n, client, err := socket.ReadFrom(packet)
		if ctx.Err() != nil {
			return nil
		}
		if err == nil {
			answer := []byte(me.to(client.String()))
			_, err = socket.WriteTo(append(answer, make([]byte, max(0, n-len(answer)))...), client)
		}
		if err != nil {
			log.Print(err) // the error concerns one client; the server continues
		}
	}
}

// getPackets sends UDP packets, each from a new port. It waits for the answer to each packet before
// it sends the next one.
func getPackets(ctx context.Context, w io.Writer, args []string) error {
	if err := required(args, "the address"); err != nil {
		return err
	}
	times, err := optional(args, 1, 1, strconv.Atoi)
	if err != nil {
		return err
	}
	for range times {
		if err := getPacket(ctx, w, args[0]); err != nil {
			return err
		}
	}
	return nil
}

func getPacket(ctx context.Context, w io.Writer, address string) error {
	socket, err := new(net.Dialer).DialContext(ctx, "udp", address)
	if err != nil {
		return err
	}
	defer socket.Close()
	if err := socket.SetDeadline(time.Now().Add(answerAtMost)); err != nil {
		return err
	}
	if _, err := io.WriteString(socket, "hello?\n"); err != nil {
		return err
	}
	packet := make([]byte, maxPacket)
	n, err := socket.Read(packet)
	if err != nil {
		return err
	}
	_, err = w.Write(packet[:n])
	return err
}

// sendSizes sends one UDP packet of each size, and fails if the answer is missing or has another size.
func sendSizes(ctx context.Context, w io.Writer, args []string) error {
	if err := required(args, "the address", "the sizes"); err != nil {
		return err
	}
	socket, err := new(net.Dialer).DialContext(ctx, "udp", args[0])
	if err != nil {
		return err
	}
	defer socket.Close()
	for _, arg := range args[1:] {
		size, err := strconv.ParseUint(arg, 10, 16)
		if err != nil {
			return err
		}
		packet := make([]byte, maxPacket)
		_, sendErr := socket.Write(packet[:size])
		deadlineErr := socket.SetDeadline(time.Now().Add(answerAtMost))
		n, readErr := socket.Read(packet)
		if err := errors.Join(sendErr, deadlineErr, readErr); err != nil {
			return fmt.Errorf("send %d bytes: %w", size, err)
		}
		if n != int(size) {
			return fmt.Errorf("send %d bytes: the answer has %d bytes", size, n)
		}
	}
	fmt.Fprintln(w, "all answered")
	return nil
}

// talk sends UDP packets from one port for some time. Then it prints how many answers each server
// sent, and the longest time without an answer.
func talk(ctx context.Context, w io.Writer, args []string) error {
	if err := required(args, "the address", "how long to talk"); err != nil {
		return err
	}
	length, err := time.ParseDuration(args[1])
	if err != nil {
		return err
	}
	socket, err := new(net.Dialer).DialContext(ctx, "udp", args[0])
	if err != nil {
		return err
	}
	defer socket.Close()
	until := time.Now().Add(length)
	if err := socket.SetReadDeadline(until); err != nil {
		return err
	}
	sent := make(chan int)
	go func() { sent <- sendPackets(ctx, socket, until) }()
	heard := hear(socket, until)
	fmt.Fprintf(w, "packets=%d answers=%d silence=%dms\n", <-sent, heard.answers.total(), heard.silence.Milliseconds())
	heard.answers.print(w)
	if heard.answers.total() == 0 {
		return fmt.Errorf("no answer has arrived from %s", args[0])
	}
	return nil
}

func sendPackets(ctx context.Context, socket net.Conn, until time.Time) int {
	const every = 10 * time.Millisecond
	packets := 0
	for ; time.Now().Before(until); packets++ {
		// If no server received an earlier packet, the kernel reports this as an error of this
		// write. The next write may succeed, so ignore the error.
		_, _ = io.WriteString(socket, "hello?\n")
		if !wait(ctx, every) {
			break
		}
	}
	return packets
}

// hearing contains the results of a series of UDP packets: how many answers each server sent, and
// the longest time without an answer.
type hearing struct {
	answers tally
	silence time.Duration
}

func hear(socket net.Conn, until time.Time) hearing {
	heard := hearing{answers: tally{}}
	packet := make([]byte, maxPacket)
	last := time.Now()
	for {
		n, err := socket.Read(packet)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) && time.Now().Before(until) {
			continue // refused because of an earlier packet, as in talk
		}
		now := time.Now()
		heard.silence = max(heard.silence, now.Sub(last))
		if err != nil {
			return heard
		}
		last = now
		if who, err := whoAnswered(packet[:n]); err == nil {
			heard.answers[who]++
		}
	}
}
