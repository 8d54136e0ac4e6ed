package numberflags

import (
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
)

func TestInvalidNumberErrorContainsFlagAndValue(t *testing.T) {
	var flags struct {
		Replicas *uint32
		To       uint64
		Ratio    *float64
	}
	parser, err := kong.New(&flags, Flags(), kong.Exit(func(int) {}))
	if err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"--replicas x":           `--replicas: "x" is not a whole number of at least 0`,
		"--replicas=-1":          `--replicas: "-1" is not a whole number of at least 0`,
		"--replicas -1":          `--replicas: "-1" is not a whole number of at least 0`,
		"--replicas 1.5":         `--replicas: "1.5" is not a whole number`,
		"--replicas 99999999999": `--replicas: "99999999999" is too large: the maximum is 4294967295`,
		"--replicas":             "--replicas: the number is missing",
		"--to --replicas 3":      "--to: the number is missing",
		"--ratio half":           `--ratio: "half" is not a number such as 0.25`,
	} {
		if _, err := parser.Parse(strings.Fields(line)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
	if _, err := parser.Parse(strings.Fields("--replicas 3 --to 7 --ratio 0.5")); err != nil || *flags.Replicas != 3 || flags.To != 7 || *flags.Ratio != 0.5 {
		t.Errorf("%v %v %v: %v", flags.Replicas, flags.To, flags.Ratio, err)
	}
}

func TestInvalidDurationErrorContainsFlag(t *testing.T) {
	var flags struct {
		Delay   *time.Duration
		Monitor time.Duration `default:"1s" short:"m"`
		Name    string
	}
	parser, err := kong.New(&flags, Flags(), kong.Exit(func(int) {}))
	if err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"--delay 5":         `--delay: "5" is not a duration: use a number with a unit`,
		"--delay=5":         `--delay: "5" is not a duration: use a number with a unit`,
		"--delay -3s":       `--delay: "-3s" is negative, but a duration cannot be negative`,
		"--delay=-3s":       `--delay: "-3s" is negative, but a duration cannot be negative`,
		"--delay -.5s":      `--delay: "-.5s" is negative, but a duration cannot be negative`,
		"--delay=":          `--delay: "" is not a duration`,
		"--delay":           "--delay: the duration is missing: use a number with a unit",
		"--delay --name x":  "--delay: the duration is missing",
		"--delay -m 5s":     "--delay: the duration is missing",
		"-m never":          `--monitor: "never" is not a duration`,
		"--monitor=-1s":     `--monitor: "-1s" is negative`,
		"--name x --delay ": "--delay: the duration is missing",
	} {
		if _, err := parser.Parse(strings.Fields(line)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%s: %v, want %s", line, err, want)
		}
	}
	if _, err := parser.Parse([]string{"--delay", "2m30s"}); err != nil || *flags.Delay != 150*time.Second || flags.Monitor != time.Second {
		t.Errorf("%v %v: %v", *flags.Delay, flags.Monitor, err)
	}
}
