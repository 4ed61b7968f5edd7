package state

import "iwx/lib/mail"

// addMailSites adds to a directory what the mail servers need to know of the sites. One that is being deleted already
// counts as deleted. Triggers raise the revision of the mail when any of this changes.
func (t *tx) addMailSites(d *mail.Directory) (err error) {
	d.Senders, err = groups(t, `SELECT user, name FROM site_name JOIN site USING (domain) WHERE `+notGone+` ORDER BY name <> domain, name`)
	if err != nil {
		return err
	}
	d.Sites, err = t.mailSites()
	if err != nil {
		return err
	}
	d.Grants, err = t.mailGrants()
	if err != nil {
		return err
	}
	d.FormerUsers, err = pairs[uint32, string](t, `SELECT json_extract(site, '$.uid'), user FROM former_site
		UNION ALL SELECT uid, user FROM site WHERE domain IN (`+deletedSites+`)`)
	if err != nil {
		return err
	}
	d.ReusedUsers, err = all(t, column[string], `SELECT user FROM reused_user ORDER BY user`)
	return err
}

// mailSites returns the first site of each user.
func (t *tx) mailSites() ([]mail.Site, error) {
	others, err := groups(t, `SELECT first, domain FROM site
		JOIN (SELECT uid, min(domain) AS first FROM site WHERE `+notGone+` GROUP BY uid) USING (uid)
		WHERE domain <> first AND `+notGone+` ORDER BY domain`)
	if err != nil {
		return nil, err
	}
	columns := func(s *mail.Site) []any { return []any{&s.Domain, &s.UID, &s.Hourly, &s.Suspended, &s.Since} }
	sites, err := all(t, columns, `SELECT min(domain), uid, max(coalesce(json_extract(spec, '$.mail_hourly'), 0)),
			min(coalesce(json_extract(spec, '$.suspended'), 0)),
			iif(uid IN (SELECT json_extract(site, '$.uid') FROM former_site),
				max(0, min(coalesce(unixepoch(json_extract(spec, '$.created_at')), 0))), 0)
		FROM site WHERE `+notGone+` GROUP BY uid ORDER BY uid`)
	for i := range sites {
		sites[i].Others = others[sites[i].Domain]
	}
	return sites, err
}
