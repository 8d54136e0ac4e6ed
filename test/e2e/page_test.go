//go:build linux

package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/chromedp/cdproto/cdp"
	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/input"
	"github.com/chromedp/chromedp"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/cuemby/warren/test/machine"
)

// pageAtMost limits how long a page may take to show something.
const pageAtMost = time.Minute

// pictureWidth and pictureHeight are the size of pictures, in pixels.
const (
	pictureWidth  = 1100
	pictureHeight = 960
)

// whenChanged calls a function with an argument, and again after each change of the page, until it
// returns true.
const whenChanged = `(done, argument) => new Promise(resolve => {
	const check = () => {
		if (!done(argument)) return;
		observer.disconnect();
		resolve();
	};
	const observer = new MutationObserver(check);
	observer.observe(document, {subtree: true, childList: true, characterData: true, attributes: true});
	check();
})`

const shows = `text => document.body?.textContent.includes(text)`

const pageMatches = `pattern => new RegExp(pattern).test(document.body?.textContent)`

// click finds a button or link and clicks it in one step, because the page may move it at any time.
// Like a user, it cannot reach what is behind a dialog.
const click = `text => {
	const reachable = (document.querySelector("dialog") ?? document).querySelectorAll("button:enabled, a");
	const found = [...reachable].find(e => e.innerText.trim() === text);
	found?.click();
	return found !== undefined;
}`

// selectField selects the content of a field, so that typing replaces it.
const selectField = `name => {
	const field = document.querySelector("[aria-label=" + name + "]");
	field?.focus();
	field?.select();
	return field !== null && field === document.activeElement;
}`

// delay makes all further calls of the page slower. The next page that is visited is fast again.
const delay = `ms => {
	const send = fetch;
	globalThis.fetch = async (...args) => {
		await new Promise(done => setTimeout(done, ms));
		return send(...args);
	};
	return true;
}`

var printedURL = regexp.MustCompile(`http://\S+`)

// page is a browser on this computer that shows a page of a test machine.
type page struct {
	window context.Context
	origin string
	close  func()
}

// openPage opens an address of a program on machine m. The browser reaches only that port of the
// machine, and the identity provider, whose URL may be empty.
func openPage(ctx context.Context, m *machine.Machine, text, provider string) (*page, error) {
	address, err := url.Parse(text)
	if err != nil || address.Host == "" {
		return nil, fmt.Errorf("not an address: %q", text)
	}
	inside := address.Host
	if address.Scheme == "https" { // under a host name, on the standard port
		inside = "127.0.0.1:443"
	}
	targets, rules := [][2]string{{"*", inside}}, []string(nil)
	if other, err := url.Parse(provider); err == nil && other.Host != "" {
		targets = [][2]string{{other.Hostname(), other.Host}, targets[0]} // the first rule that matches counts
	}
	for _, target := range targets {
		listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { _ = listener.Close() })
		go forwardTo(ctx, listener, m, target[1])
		rules = append(rules, fmt.Sprintf("MAP %s %s", target[0], listener.Addr()))
	}
	allocator, stop := chromedp.NewExecAllocator(ctx, append(chromedp.DefaultExecAllocatorOptions[:], chromedp.NoSandbox,
		chromedp.Flag("host-resolver-rules", strings.Join(rules, ",")), chromedp.Flag("disable-quic", true),
		chromedp.Flag("ignore-certificate-errors", true), // it does not know the CAs of the lab
		chromedp.WindowSize(1280, 900))...)
	window, closeWindow := chromedp.NewContext(allocator)
	p := &page{window: window, origin: address.Scheme + "://" + address.Host, close: func() {
		closeWindow()
		stop()
	}}
	if err := chromedp.Do(window, chromedp.Navigate(address.String())); err != nil { // the browser lives as long as this context
		p.close()
		return nil, err
	}
	return p, nil
}

// forwardTo connects everyone who connects to the listener with an address inside the machine.
func forwardTo(ctx context.Context, listener net.Listener, m *machine.Machine, address string) {
	for {
		here, err := listener.Accept()
		if err != nil {
			return
		}
		there, err := m.Dial(ctx, "tcp", address)
		if err != nil {
			_ = here.Close()
			continue
		}
		for _, way := range [][2]net.Conn{{here, there}, {there, here}} {
			go func() {
				_, _ = io.Copy(way[0], way[1]) // ends when one side closes its connection
				_, _ = here.Close(), there.Close()
			}()
		}
	}
}

// usePage is the script command "page".
func usePage(ts *testscript.TestScript, neg bool, args []string) {
	s := storyOf(ts)
	if neg || len(args) < 2 || s.page == nil && args[0] != "open" || args[0] == "open" && len(args) != 3 {
		ts.Fatalf("%v", errUsage)
	}
	if args[0] == "open" {
		m, err := s.machine(args[1])
		ts.Check(err)
		address := args[2]
		if !strings.Contains(address, "://") {
			b, err := s.backgroundOf(args[2:])
			ts.Check(err)
			address = printedURL.FindString(b.output.String())
		}
		if s.page != nil {
			s.page.close()
		}
		s.page, err = openPage(s.ctx, m, address, s.provider)
		ts.Check(err)
		return
	}
	if args[0] == "picture" && len(args) == 3 {
		ts.Check(s.page.picture(args[1], args[2]))
		return
	}
	ts.Check(s.page.do(args[0], strings.Join(args[1:], " ")))
}

// picture saves a picture as the README has them.
func (p *page) picture(scheme, file string) error {
	folder := os.Getenv("PICTURES")
	if folder == "" {
		return nil
	}
	colours := chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: scheme}},
		})
		return err
	})
	if err := chromedp.Do(p.window, colours, chromedp.EmulateViewport(pictureWidth, pictureHeight)); err != nil {
		return err
	}
	image, err := chromedp.Run(p.window, chromedp.CaptureScreenshot())
	if err != nil {
		return err
	}
	return errors.Join(os.WriteFile(filepath.Join(folder, file), image, 0o644), chromedp.Do(p.window, chromedp.ResetViewport()))
}

func (p *page) do(verb, text string) error {
	ctx, cancel := context.WithTimeout(p.window, pageAtMost)
	defer cancel()
	var step chromedp.Action[chromedp.Void]
	switch verb {
	case "visit":
		step = chromedp.Navigate(p.origin + text)
	case "shows":
		step = waitFor(shows, text)
	case "matches":
		step = waitFor(pageMatches, text)
	case "click":
		step = waitFor(click, text)
	case "delay":
		lasts, err := time.ParseDuration(text)
		if err != nil {
			return err
		}
		step = waitFor(delay, lasts.Milliseconds())
	case "fill":
		name, value, _ := strings.Cut(text, " ")
		step = chromedp.Steps(waitFor(selectField, name), insertText(value))
	case "type":
		step = typeLine(text)
	default:
		return errUsage
	}
	err := chromedp.Do(ctx, step)
	if err == nil {
		return nil
	}
	shown, _ := chromedp.Run(p.window, chromedp.Evaluate[string]("document.body?.innerText")) // only for the message
	return errors.Join(fmt.Errorf("%s %s: %w", verb, text, err), fmt.Errorf("the page shows:\n%s", shown))
}

// waitFor waits until a JavaScript function returns true for the argument.
//
// It lets the browser choose the current page. chromedp's Poll and its queries look the page up in a
// table, which another goroutine updates. On a busy machine, the table still has the previous page
// after Navigate has returned, and they fail with "Cannot find context with specified id".
func waitFor(function string, argument any) chromedp.Action[chromedp.Void] {
	encoded, _ := json.Marshal(argument) // texts and numbers can be encoded
	return chromedp.Evaluate[chromedp.Void](fmt.Sprintf("(%s)(%s, %s)", whenChanged, function, encoded), chromedp.EvalAwaitPromise)
}

// insertText enters text into the element that has the focus.
func insertText(text string) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		_, err := cdp.Call(ctx, t, input.InsertText, input.InsertTextParams{Text: text})
		return err
	})
}

// typeLine types a line and Enter. chromedp.KeyEvent would type everything twice in a terminal, which
// also listens to the events before a character.
func typeLine(text string) chromedp.Action[chromedp.Void] {
	return chromedp.Func(func(ctx context.Context, t *chromedp.Target) error {
		if _, err := insertText(text)(ctx, t); err != nil {
			return err
		}
		for _, event := range []input.DispatchKeyEventParams{{Type: "keyDown", Text: "\r"}, {Type: "keyUp"}} {
			event.Key, event.Code, event.WindowsVirtualKeyCode = "Enter", "Enter", '\r'
			if _, err := cdp.Call(ctx, t, input.DispatchKeyEvent, event); err != nil {
				return err
			}
		}
		return nil
	})
}
