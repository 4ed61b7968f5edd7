package answers

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/host"
	"iwx/lib/sys/lists"
)

// Predict describes what would be opened if a site got the files of another, or returns "". It goes by that site's
// answers. passwords has the URL paths of the directories that keep asking for one.
func Predict(ctx context.Context, server *local.Server, s, source *site.Site, passwords []string) string {
	w := &Watch{server: server}
	before, after := w.stored(ctx, s.Domain), w.stored(ctx, source.Domain)
	if before == nil || after == nil {
		return ""
	}
	compared := w.watchFiles(ctx, before)
	if compared == nil {
		return ""
	}

	// The site keeps its template and its closed patterns.
	withoutPatterns := compared.before.Site
	withoutPatterns.Closed = nil
	compared.targets = findTargets(ctx, server.Root, &compared.before.Site, &withoutPatterns, templateRules{})
	w.begin(ctx)
	compared.setAfter(server, after)
	w.rehearse(ctx, afterwards)
	w.askAfter(ctx)
	lost := slices.DeleteFunc(compared.opened(server.Root), func(t *target) bool {
		return t.was.status == http.StatusUnauthorized && slices.ContainsFunc(passwords, func(dir string) bool { return host.Within(t.newPath, dir) })
	})
	opened := lists.Map(lost, func(t *target) string {
		return fmt.Sprintf("%s is protected (status %d), but %s is not", t.was.asked, t.was.status, t.is.asked)
	})
	return strings.Join(opened, "; ")
}
