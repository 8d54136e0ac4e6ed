package dashboard

import (
	"testing"

	"github.com/chromedp/chromedp"
)

// until waits until an expression in JavaScript is true.
func (b *browser) until(condition string) {
	b.t.Helper()
	b.do("wait until "+condition, chromedp.PollFunction[chromedp.Void]("() => !!("+condition+")"))
}

// An open page shows what is down with a lost machine, and that it works again when the machine is back.
func TestLostMachine(t *testing.T) {
	c := workingShop(t)
	b := open(t, c.Client)
	b.visit("/volumes/shop_data")
	b.sees("Last backup\nnone")
	backUp(t, c, "shop_data")
	b.sees("s ago", "warrenctl volume restore shop_data --latest --replace --stop")
	b.visit("/")
	b.sees("Service billing is down", "shop_db")
	if err := c.Node("m3").Crash(t.Context()); err != nil {
		t.Fatal(err)
	}
	b.sees("Node m3 is down", "2 services are down", "volume shop_data is down", "Affects",
		"warrenctl volume restore shop_data --latest --replace")
	b.until(`document.querySelector(".machine.bad .dead")?.innerText.includes("node down")`)

	for path, texts := range map[string][]string{
		"/services":          {"0/1", "depends on shop_db, which is down"},
		"/services/shop_db":  {"0 of 1", "node down", "shop_api"},
		"/stacks/shop":       {"degraded", "service shop_db:"},
		"/volumes":           {"has data on node m3", "s ago"},
		"/volumes/shop_data": {"not connected"},
		"/nodes/m3":          {"node down", "shop_data"},
		"/alerts":            {"shop_db", "billing", "Nobody receives these alerts"},
	} {
		b.visit(path)
		b.sees(texts...)
	}

	b.visit("/services/shop_api")
	b.sees("degraded", "Affected by")
	c.Node("m3").Connect()
	b.until(`document.querySelector(".status .badge").innerText === "working"`)
}

func TestListsAndSettings(t *testing.T) {
	c := workingShop(t)
	c.ReportMinute(t)
	b := open(t, c.Client)
	b.visit("/services")
	b.sees("8080:80", "api.example.com/v1", "postgres:17", "256 MiB")
	if b.is(`document.body.innerText.includes("sha256")`) {
		t.Error("the list shows a digest")
	}
	const first = `document.querySelector("tbody a").innerText === `
	b.until(first + `"billing"`) // problems come first
	b.click("Tasks")
	b.until(first + `"shop_api"`)
	b.click("Name")
	b.click("Name")
	b.until(first + `"shop_worker"`)
	b.do("search for a port", chromedp.SendKeys("[type=search]", "8080"))
	b.sees("1 of 10")
	b.until(first + `"shop_web"`)

	b.visit("/services/shop_web")
	b.sees("Processors\n0.3", "Memory\n192 MiB", "Requests\n12/s", "Failed requests\n3/s")
	b.until(`document.querySelector("svg[aria-label='Memory, at most 384 MiB']")`) // of the history
	b.click("Settings")
	b.sees("memory: 200M", `- "8080:80"`, "host: shop.example.com")
	b.visit("/stacks/shop")
	b.sees("    web:\n-     image: ghcr.io/example/shop-web:1.4\n+     image: ghcr.io/example/shop-web:1.5")
	b.visit("/managers")
	b.sees("leader", "1 of 1")
	b.visit("/images")
	b.sees("postgres:17", "5f5f5f5f5f5f", "No images")
}
