package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"iwx/lib/site/vhost"
	"iwx/testscripts/fixtures/load"
)

// floods prints how the page cache, the limit on logins and the shield cope with real visitors, guessers and crawlers. The
// visitor's host counts as a CDN, so that it can name any address. MariaDB is running.
func (f *field) floods(ctx context.Context, readme io.Writer) error {
	c, err := f.newSites()
	if err != nil {
		return err
	}
	defer c.stop()
	pem, err := vhost.SelfSigned([]string{cachedSite, uncachedSite}, time.Now().Add(-time.Hour), time.Now().AddDate(0, 1, 0))
	certificate := filepath.Join(c.dir, "certificate.pem")
	if err = errors.Join(err, os.WriteFile(certificate, pem, 0o600)); err != nil {
		return err
	}
	v, err := c.cachingServer(ctx, host{"manager", manager}, quorum, "apache2", certificate)
	if err != nil {
		return err
	}
	err = v.run(ctx, nil, "iwx-cluster-setup config set lb.cdn="+visitor, "iwx-site edit "+cachedSite+" --shield --wait",
		"iwx-site edit "+uncachedSite+" --login-limit none --wait", "iwx-cluster-setup profile")
	fmt.Fprint(readme, "\n| | |\n|---|---|\n")
	for _, measure := range []func(context.Context, io.Writer) error{v.mix, v.guesses, v.overhead, v.crawl, v.changes} {
		if err == nil {
			err = measure(ctx, readme)
		}
	}
	return err
}

// run runs commands of iwx on the server.
func (v *reader) run(ctx context.Context, stdin []byte, lines ...string) error {
	for _, line := range lines {
		if _, err := v.c.tool(ctx, v.name, stdin, strings.Fields(line)...); err != nil {
			return err
		}
	}
	return nil
}

// send returns the response to a request, without its body; the status is 0 if there is none. A header is "Name: value".
func (v *reader) send(ctx context.Context, method, url string, headers ...string) *http.Response {
	req, _ := http.NewRequestWithContext(ctx, method, "https://"+url, nil) // The URLs are valid.
	for _, header := range headers {
		if name, value, _ := strings.Cut(header, ": "); value != "" {
			req.Header.Add(name, value)
		}
	}
	response, err := v.client.Do(req)
	if err != nil {
		return &http.Response{}
	}
	defer response.Body.Close()
	_, _ = io.Copy(io.Discard, response.Body)
	return response
}

// pick returns each text with a probability.
func pick(r *rand.Rand, chance float64, texts ...string) (chosen []string) {
	for _, text := range texts {
		if r.Float64() < chance {
			chosen = append(chosen, strings.ReplaceAll(text, "#", fmt.Sprint(r.Uint32())))
		}
	}
	return chosen
}

// mix requests a page as a seeded mix of browsers, a few of which have a cookie that is on no list.
func (v *reader) mix(ctx context.Context, readme io.Writer) error {
	const html = "Accept: text/html,application/xhtml+xml,application/xml;q=0.9,"
	const chrome = html + "image/avif,image/webp,image/apng,*/*;q=0.8,application/signed-exchange;v=b3;q=0.7"
	browsers := [][]string{
		{"User-Agent: Mozilla/5.0 (Windows NT 10.0) Chrome/140.0 Safari/537.36", chrome, `Sec-CH-UA-Platform: "Windows"`, "Priority: u=0, i"},
		{"User-Agent: Mozilla/5.0 (Linux; Android 10; K) Chrome/140.0 Mobile Safari/537.36", chrome, "Sec-CH-UA-Mobile: ?1", "Save-Data: on"},
		{"User-Agent: Mozilla/5.0 (Linux; Android 14; wv) Chrome/140.0 Mobile [FB_IAB/FB4A]", chrome, "X-Requested-With: com.facebook.katana"},
		{"User-Agent: Mozilla/5.0 (iPhone; CPU iPhone OS 18_6 like Mac OS X) Mobile/15E148 Safari/604.1", html + "*/*;q=0.8"},
		{"User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:143.0) Gecko/20100101 Firefox/143.0", html + "*/*;q=0.8", "Sec-GPC: 1", "TE: trailers"},
	}
	r, views, hits := rand.New(rand.NewPCG(1, 1)), load.Count(1000), 0
	for _, browser := range append(browsers, browsers...) {
		v.send(ctx, http.MethodGet, cachedSite+post().path, browser...)
	}
	for range views {
		cookies := pick(r, 0.25, "_ga=GA1.1.#", "_ga_A1B2=GS2.1.s#$o1", "_gcl_au=1.1.#", "_gcl_gs=2.1.k1$i#", "_fbp=fb.1.#", "__cf_bm=#", "cf_clearance=#",
			"cookieyes-consent=consentid:#,consent:yes", "CookieConsent={stamp:%27#%27}", "cmplz_marketing=allow", "OptanonConsent=isGpcEnabled=0&groups=#",
			"wordpress_test_cookie=WP%20Cookie%20check", "__stripe_mid=#", "sbjs_session=pgs%3D#", "_hjSessionUser_12=#", "_ttp=#")
		cookies = append(cookies, pick(r, 0.02, "pum-12=true", "popup_seen=#")...)
		query := pick(r, 0.08, "fbclid=#", "gclid=#", "gad_source=1", "utm_source=news#", "msclkid=#", "srsltid=#")
		headers := pick(r, 0.5, "Referer: https://search.example/#", "CF-Ray: #", "cf-ipcity: Bern", "X-Forwarded-Host: "+cachedSite, "Sec-Fetch-Site: cross-site")
		headers = append(append(headers, browsers[r.IntN(len(browsers))]...), "Cookie: "+strings.Join(cookies, "; "), "Accept-Language: de-CH")
		if v.send(ctx, http.MethodGet, strings.TrimSuffix(cachedSite+post().path+"?"+strings.Join(query, "&"), "?"), headers...).Header.Get("X-Iwx-Cache") == "hit" {
			hits++
		}
	}
	fmt.Fprintf(readme, "| hits among %d views of a warm page by a mix of browsers | %d |\n", views, hits)
	return nil
}

func (v *reader) guesses(ctx context.Context, readme io.Writer) error {
	n, reached := load.Count(1000), 0
	for range n {
		if v.send(ctx, http.MethodPost, cachedSite+"/wp-login.php", "X-Forwarded-For: 203.0.113.7").StatusCode != http.StatusTooManyRequests {
			reached++
		}
	}
	fmt.Fprintf(readme, "| of %d guesses from one address, those that reach PHP | %d |\n", n, reached)
	return nil
}

// overhead compares a page that is not cached, with everything on and many bans, to one of a site without Varnish and bans.
func (v *reader) overhead(ctx context.Context, readme io.Writer) error {
	var bans bytes.Buffer
	for i := range load.Count(10000) {
		fmt.Fprintf(&bans, "100.%d.%d.1\n", 64+i/256, i%256)
	}
	var cpu [2]time.Duration
	for range load.Count(4) {
		for i, domain := range []string{uncachedSite, cachedSite} {
			if err := v.run(ctx, bans.Bytes(), "iwx-lb "+[]string{"unban", "ban"}[i]+" --from -"); err != nil {
				return err
			}
			var before time.Duration
			for n := range 5 + load.Count(25) {
				if n == 5 { // The web server has finished its reload.
					before = v.cpu() + cpuOf([]int{v.cache})
				}
				if status := v.send(ctx, http.MethodGet, domain+post().path, "Cookie: session=1", "X-Forwarded-For: 100.70.7.2").StatusCode; status != http.StatusOK {
					return fmt.Errorf("%s: status %d", domain, status)
				}
			}
			cpu[i] += v.cpu() + cpuOf([]int{v.cache}) - before
		}
	}
	fmt.Fprintf(readme, "| CPU time of an uncached page with the cache, limit, shield and 10,000 bans, compared with none | %.2f |\n", float64(cpu[1])/float64(cpu[0]))
	return v.run(ctx, bans.Bytes(), "iwx-lb unban --from -")
}

// crawl has Chromium load pages that are not cached, while a crawler sends five times what the site can answer.
func (v *reader) crawl(ctx context.Context, readme io.Writer) error {
	b, err := v.c.f.startBrowser(ctx, filepath.Join(v.c.dir, "chromium"), v.addr)
	if b == nil {
		return err
	}
	defer b.close()
	// Without an address of its own, the browser would count as the CDN, which passes the shield.
	_, err1 := b.call("Network.enable", map[string]any{})
	_, err2 := b.call("Network.setExtraHTTPHeaders", map[string]any{"headers": map[string]string{"X-Forwarded-For": "203.0.113.9"}})
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	var group sync.WaitGroup
	var answered, errorsOfOther, ofOther atomic.Int64
	const sample = 3 * time.Second
	for end, i := time.Now().Add(sample), 0; i < 4; i++ {
		group.Go(func() {
			for ; time.Now().Before(end); answered.Add(1) {
				v.send(ctx, http.MethodGet, cachedSite+post().path, "Cookie: session=1")
			}
		})
	}
	group.Wait()
	pause := sample / time.Duration(5*answered.Load())
	flood, stop := context.WithCancel(ctx)
	defer group.Wait()
	defer stop()
	group.Go(func() {
		for n, next := 0, time.Now(); flood.Err() == nil; n, next = n+1, next.Add(pause) {
			time.Sleep(time.Until(next))
			group.Go(func() {
				v.send(flood, http.MethodGet, fmt.Sprint(cachedSite, post().path, "?filter=", n), fmt.Sprintf("X-Forwarded-For: 198.18.%d.%d", n%2000/250, n%250))
			})
		}
	})
	group.Go(func() {
		for ; flood.Err() == nil; time.Sleep(500 * time.Millisecond) {
			if ofOther.Add(1); v.send(ctx, http.MethodGet, uncachedSite+post().path).StatusCode != http.StatusOK {
				errorsOfOther.Add(1)
			}
		}
	})
	pages, loaded := load.Count(100), 0
	for n := range pages {
		ok, err := b.load(fmt.Sprint("https://", cachedSite, post().path, "?visit=", n), post().text, n%5 == 0)
		if err != nil {
			return err
		}
		if ok {
			loaded++
		}
	}
	fmt.Fprintf(readme, "| pages that Chromium loads, of %d, beside a crawler with 2,000 addresses and %d requests a second | %d |\n", pages, time.Second/pause, loaded)
	fmt.Fprintf(readme, "| errors among %d pages of another site meanwhile | %d |\n", ofOther.Load(), errorsOfOther.Load())
	return nil
}

// changes prints the CPU time of the command and of all daemons for a purge and for turning a cache on, with few and many sites.
func (v *reader) changes(ctx context.Context, readme io.Writer) error {
	cpu := func() time.Duration {
		var usage syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_CHILDREN, &usage) // It cannot fail.
		return v.cpu() + cpuOf([]int{v.cache}) + time.Duration(usage.Utime.Nano()+usage.Stime.Nano())
	}
	if err := v.run(ctx, nil, "iwx-site edit "+uncachedSite+" --login-limit default --wait"); err != nil {
		return err
	}
	commands, have := []string{"iwx-site cache purge " + cachedSite, "iwx-site purge " + cachedSite, "iwx-site edit " + uncachedSite + " --cache 1h --wait"}, 2
	for _, sites := range []int{10, max(11, load.Count(cachedSites))} {
		if err := v.add(ctx, domains(fmt.Sprint("of", sites, "-"), sites-have), "htaccess=own cache=1h"); err != nil {
			return err
		}
		have = sites
		time.Sleep(time.Duration(sites) * 10 * time.Millisecond) // until the web server has reloaded
		for _, command := range commands {
			best := time.Hour
			for range load.Count(5) {
				err := v.run(ctx, nil, "iwx-site edit "+uncachedSite+" --cache none --wait")
				before := cpu()
				if err = errors.Join(err, v.run(ctx, nil, command)); err != nil {
					return err
				}
				best = min(best, cpu()-before)
			}
			fmt.Fprintf(readme, "| CPU time of `%s` with %d sites | %s |\n", command, sites, milliseconds(best))
		}
	}
	return nil
}
