package answers

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"iwx/lib/local"
	"iwx/lib/site"
	"iwx/lib/sys/lists"
)

// Predict describes what would be opened if a site got the files of another, or returns "". It goes by that site's
// answers.
func Predict(ctx context.Context, server *local.Server, s, source *site.Site) string {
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
	opened := lists.Map(compared.opened(server.Root), func(t *target) string {
		return fmt.Sprintf("%s is protected (status %d), but %s is not", t.was.asked, t.was.status, t.is.asked)
	})
	return strings.Join(opened, "; ")
}

// IsPredictable reports whether a difference that Predict finds is due to the files. The sites have to be served in the same
// way, and the source has to lack one of the site's rules: a rule that both have may depend on the domain.
func IsPredictable(root string, s, source *site.Site) bool {
	if s.Template != source.Template || s.Htaccess != source.Htaccess || !s.ServesFiles() || !source.ServesFiles() {
		return false
	}
	for _, pattern := range s.Closed {
		if !slices.Contains(source.Closed, pattern) {
			return false
		}
	}
	rules, _ := contentOf(root, s)
	kept, _ := contentOf(root, source)
	return len(lostRules(rules, kept)) > 0
}
