package sqldump

import (
	"bytes"
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"iwx/lib/database"
	"iwx/lib/sys/fault"
	"iwx/lib/sys/input"
)

// foreignFilter removes from a dump's statements what ties them to their old server. It leaves rows alone.
type foreignFilter struct {
	*script
	name    string // of the dumped database; "" until the dump names it
	target  string // the database that it is loaded into
	version string // of the server
	replace bool   // the dump defines the whole database

	siblings  []string // the user's other databases
	moved     bool     // it is part of an import or a clone, so other databases that it names may have stayed behind
	isNew     bool     // the database has no tables yet, and nothing has chosen its collation
	collation string   // to give the database before the current statement runs
	sequences bool     // a table has taken a default from a sequence

	generated generatedColumns // of the last table that was created, if the server is MySQL
}

// OrText ends a pattern for ReplaceCode. It matches strings, quoted names and comments, so that they are skipped.
const OrText = `|(?s:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|/\*[^!M].*?\*/)|` + backquoted + `|(?:-- |#).*`

// ReplaceCode replaces those matches of a pattern in which its first group takes part.
func ReplaceCode(text []byte, pattern *regexp.Regexp, with func(groups []string) string) []byte {
	return pattern.ReplaceAllFunc(text, func(match []byte) []byte {
		if m := pattern.FindStringSubmatch(string(match)); m != nil && m[1] != "" {
			return []byte(with(m))
		}
		return match
	})
}

const statementStart = `(?i)^(?:/\*!\d+ )?`

// beforeDefiner matches what precedes a DEFINER clause. Anywhere else, the word is a column or a variable.
const beforeDefiner = `\b(?:CREATE|ALTER)(?:\s|\*/|/\*M?!\d*|/\*[^!*][^*]*\*/|(?:-- |#).*\n|OR\s+REPLACE|ALGORITHM\s*=\s*\w+)+`

var (
	namesDatabase = input.Pattern(statementStart + `(?:USE\b|(?:CREATE|DROP)\s+(?:DATABASE|SCHEMA)(?: /\*!\d+)?(?:\s+IF (?:NOT )?EXISTS)?(?: ?\*/)?)\s*([\w-]+|` + identifier + `)`)
	charsetClause = input.Pattern(`(?i) (CHARACTER SET|CHARSET|COLLATE)[ =]+\w+`)
	alterDatabase = input.Pattern(`^ALTER DATABASE ` + backquoted)
	serverSetting = input.Pattern(statementStart + `SET (@@GLOBAL\.GTID_PURGED|@@SESSION\.SQL_LOG_BIN|@MYSQLDUMP_TEMP_LOG_BIN|GLOBAL gtid_slave_pos)`)
	emptyStandIn  = input.Pattern(`^CREATE TABLE (IF NOT EXISTS )?` + backquoted + `\s*\(\s*\)\s*$`) // for a broken view
	createTable   = input.Pattern(`(?i)^CREATE\s+TABLE\b`)
	createsObject = input.Pattern(statementStart + `CREATE(?:\s|\*/|/\*!\d+|OR REPLACE|ALGORITHM *= *\w+|SQL SECURITY \w+)+(VIEW|TRIGGER)\s+(` + identifier + `)`)
	storesProgram = input.Pattern(statementStart + `CREATE(?:\s|\*/|/\*!\d+|OR REPLACE)+(TRIGGER|PROCEDURE|FUNCTION|EVENT)\s+(` + identifier + `)`)

	anyDefiner    = input.Pattern(`(?i)(` + beforeDefiner + `)(?:DEFINER *= *(?:CURRENT_USER\(\)|` + identifier + `|'[^']*')(?:@(?:` + identifier + `|'[^']*'))?)` + OrText)
	triggerHeader = input.Pattern(`(?i)\b((?:TRIGGER(?: IF EXISTS)?|(?:BEFORE|AFTER)\s+(?:INSERT|UPDATE|DELETE)\s+ON)\s+)(` + identifier + `)\.` + OrText)
	newCollation  = input.Pattern("(?i)(\\b(?:COLLATE|collation_\\w+)[\\s=]+['\"`]?)(utf8\\w+_(?:0900|uca1400)_\\w+)(['\"`]?)" + OrText)
	oldRowFormat  = input.Pattern(`(?i)(\bENGINE *= *InnoDB\b[^']*\bROW_FORMAT *= *)(?:FIXED|COMPACT|REDUNDANT|PAGE)` + OrText)
	generatedNull = input.Pattern(`(?i)(\)\s*(?:VIRTUAL|STORED))\s+(NOT\s+)?NULL\b` + OrText)
	earlyMariaDB  = input.Pattern(`^10\.\d\.`) // 10.10 added uca1400
)

// adapt returns what replaces the current statement, or nil to leave it out.
func (f *foreignFilter) adapt() ([]byte, error) {
	text := f.text
	switch m := namesDatabase().FindSubmatch(Head(text)); {
	case f.isRows() && f.generated.some:
		return f.generated.withDefaults(text), nil
	case f.isRows():
		return text, nil
	case m != nil:
		name := strings.Trim(string(m[1]), "`\"")
		if f.name = cmp.Or(f.name, name); name != f.name {
			return nil, fault.Hint(fault.Errorf("it names another database than %s: %.100q", f.name, name), "dump one database at a time")
		}
		clauses := charsetClause().FindAll(text, 2)
		if clauses == nil || !f.replace {
			return nil, nil
		}
		f.isNew = false
		text = append([]byte("ALTER DATABASE"), bytes.Join(clauses, nil)...)
	case serverSetting().Match(text), emptyStandIn().Match(text):
		return nil, nil
	case f.sequences && HasPrefix(text, "LOCK TABLES "):
		return nil, nil
	case f.mode == nil && HasPrefix(text, "/*!40101 SET @saved_cs_client"):
		// mysqldump --compact omits the settings that its rows depend on.
		return []byte("SET @saved_cs_client = @@character_set_client, foreign_key_checks = 0, time_zone = '+00:00', sql_mode = " + dumpMode), nil
	case settingStart().Match(text):
		text = withDumpMode(text)
	case createTable().Match(text):
		f.sequences = f.sequences || usesSequence(text)
		text = bytes.ReplaceAll(f.unqualify(text), []byte("/*!80023 INVISIBLE */"), []byte("INVISIBLE"))
		if f.isNew && bytes.Contains(text, []byte(" COLLATE="+mysqlDefault)) { // Routines and new tables have to match the tables.
			f.isNew, f.collation = false, closestCollation(mysqlDefault, f.version)
		}
		if text = f.dropOutsideKeys(text); !database.IsMySQL(f.version) {
			if err := f.checkFeatures(text); err != nil {
				return nil, err
			}
			text = f.allowGeneratedNull(text)
		} else {
			f.generated = findGenerated(text)
		}
		if !f.own { // DYNAMIC holds every row that the older formats do, and InnoDB has no FIXED.
			text = ReplaceCode(text, oldRowFormat(), func(m []string) string { return m[1] + "DYNAMIC" })
		}
	default:
		text = ReplaceCode(text, anyDefiner(), func(m []string) string { return m[1] })
		text = f.unqualify(alterDatabase().ReplaceAll(text, []byte("ALTER DATABASE")))
		text = ReplaceCode(text, triggerHeader(), func(m []string) string { // The server keeps a header as it was typed.
			if f.name == "" || f.name == strings.Trim(m[2], "`\"") {
				return m[1]
			}
			return m[0]
		})
		text = f.relocate(text)
	}
	return translate(text, f.version), nil
}

// mysqlDefault is the collation of a database on MySQL 8, which its dumps do not mention.
const mysqlDefault = "utf8mb4_0900_ai_ci"

// dropOutsideKeys removes the foreign keys into databases that did not move along with this one.
func (f *foreignFilter) dropOutsideKeys(create []byte) []byte {
	return outsideKey().ReplaceAllFunc(create, func(key []byte) []byte {
		name := UnquoteName(outsideKey().FindSubmatch(key)[2])
		if !f.moved || name == f.target || slices.Contains(f.siblings, name) {
			return key
		}
		f.note(fmt.Sprintf("a foreign key of the table at line %d is left out, because this user has no database %s", f.start, name))
		return nil
	})
}

// onlyMySQL matches what MariaDB lacks in the definition of a table. Each further group is one of mysqlFeatures.
var onlyMySQL = input.Pattern(`(?i)((\bas \w+(?:\(\d+\))? array\))|(\bKEY ` + backquoted + ` \((?:[^\n]*,)?\((?:[^c]|c[^a]))|(WITH PARSER .?(?:ngram|mecab))|` +
	`(\b(?:uuid_to_bin|bin_to_uuid|regexp_like|json_storage_size)\(|\bas json\)|\bmember of\b)|(\bKEY ` + backquoted + ` \(\(cast\([^\n]* as \w+(?:\(\d+\))?(?: charset \w+)?\)))` + OrText)

// checkFeatures fails if a table uses a feature of MySQL that MariaDB lacks, which would only report a syntax error.
func (f *foreignFilter) checkFeatures(create []byte) (err error) {
	features := []string{"multi-valued indexes", "indexes on expressions", "the full-text parsers ngram and MeCab", "this function", "indexes on expressions"}
	ReplaceCode(create, onlyMySQL(), func(m []string) string {
		if i := slices.IndexFunc(m[2:], func(group string) bool { return group != "" }); err == nil {
			err = fault.Hint(fault.Errorf("the table at line %d cannot be created, because MariaDB lacks %s: %.60s", f.start, features[i], m[1]),
				"remove that from a copy of the dump; for an index, a generated column can take the expression's place")
		}
		return ""
	})
	return err
}

// allowGeneratedNull removes NULL and NOT NULL from generated columns, where MariaDB accepts neither.
func (f *foreignFilter) allowGeneratedNull(create []byte) []byte {
	relaxed := false
	create = ReplaceCode(create, generatedNull(), func(m []string) string {
		relaxed = relaxed || m[2] != ""
		return m[1]
	})
	if relaxed {
		f.note(fmt.Sprintf("NOT NULL is left out of the generated columns of the table at line %d, because MariaDB does not support it", f.start))
	}
	return create
}

// dumpMode is the sql_mode in which the server accepts every value that a table can hold.
const dumpMode = "'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"

// withDumpMode returns a SET statement with dumpMode in place of the mode that a dump begins with.
func withDumpMode(setting []byte) []byte {
	return bytes.Replace(setting, []byte("@@SQL_MODE, SQL_MODE='NO_AUTO_VALUE_ON_ZERO'"), []byte("@@SQL_MODE, SQL_MODE="+dumpMode), 1)
}

// unqualify removes the name of the dumped database where it cannot be that of a table.
func (f *foreignFilter) unqualify(text []byte) []byte {
	name := cmp.Or(f.name, f.titled)
	q := database.QuoteName(name) + "."
	if !bytes.Contains(text, []byte(q)) {
		return text
	}
	q = regexp.QuoteMeta(q)
	table := regexp.MustCompile(`((\b(?i:from|join|view)\s+\(*)` + q + `|` + q + `(` + backquoted + `\.))` + OrText)
	return ReplaceCode(ownQualifier(name).ReplaceAll(text, []byte("$1$2$3")), table, func(m []string) string { return m[2] + m[3] })
}

// relocate adapts a stored program to a database with another name. The server keeps its body as it was typed, and
// does not check it until it runs. Where the old name could also be that of a table, it stays, and is noted.
func (f *foreignFilter) relocate(text []byte) []byte {
	name, program := cmp.Or(f.name, f.titled), storesProgram().FindSubmatch(Head(text))
	if program == nil || name == "" || name == f.target || !bytes.Contains(text, []byte(name)) {
		return text
	}
	const (
		beforeColumn = `KEY\s+UPDATE|(?:EXTRACT|TRIM|SUBSTR|SUBSTRING)\s*\([^()]*\sFROM`
		beforeObject = `FROM|JOIN|INTO|UPDATE|TABLE|TRUNCATE|EXISTS|CALL`
	)
	old := `(?:` + regexp.QuoteMeta(database.QuoteName(name)) + `|\b` + regexp.QuoteMeta(name) + `)\.`
	pattern := regexp.MustCompile(`((?i:\b(?:` + beforeColumn + `)\s+|(\b(?:` + beforeObject + `)\s+))?` + old + `(` + identifier + `[.(])?)` + OrText)
	uncertain := false
	text = ReplaceCode(text, pattern, func(m []string) string {
		if m[2] == "" && (m[3] == "" || !strings.HasPrefix(strings.TrimPrefix(m[0], "`"), name)) {
			uncertain = true
			return m[0]
		}
		return m[2] + database.QuoteName(f.target) + "." + m[3]
	})
	if uncertain {
		f.note(fmt.Sprintf("%s %s may still refer to database %s; if so, it fails when it runs", bytes.ToLower(program[1]), program[2], name))
	}
	return text
}

// languages has MariaDB's names for the languages in MySQL's collations. Some sort as the default does.
var languages = map[string]string{
	"": "", "bg_": "", "mn_cyrl_": "", "ru_": "", "bs_": "croatian_", "cs_": "czech_", "da_": "danish_", "de_pb_": "german2_",
	"eo_": "esperanto_", "es_": "spanish_", "es_trad_": "spanish2_", "et_": "estonian_", "gl_": "spanish_", "hr_": "croatian_",
	"hu_": "hungarian_", "is_": "icelandic_", "la_": "roman_", "lt_": "lithuanian_", "lv_": "latvian_", "nb_": "danish_",
	"nn_": "danish_", "pl_": "polish_", "ro_": "romanian_", "sk_": "slovak_", "sl_": "slovenian_", "sr_latn_": "croatian_",
	"sv_": "swedish_", "tr_": "turkish_", "vi_": "vietnamese_",
}

// closestCollation replaces a Unicode collation that the server may lack. The result tells apart what the original
// does, such as accents and trailing spaces, or unique keys would collide.
func closestCollation(name, version string) string {
	charset, rest, _ := strings.Cut(strings.ToLower(name), "_")
	code, strength, fromMySQL := strings.Cut(rest, "0900_")
	language, known := languages[code]
	mysql, early := database.IsMySQL(version), earlyMariaDB().MatchString(version)
	noPad, plain := fromMySQL || strings.Contains(rest, "nopad_"), strings.HasSuffix(rest, "_ai_ci")
	switch {
	case fromMySQL && mysql, !fromMySQL && (!strings.HasPrefix(rest, "uca1400_") || !mysql && !early):
		return name
	case fromMySQL && !early && known && strength != "bin":
		return charset + "_uca1400_" + language + "nopad_" + strength
	case noPad && mysql && plain:
		return charset + "_0900_ai_ci"
	case noPad && mysql:
		return charset + "_0900_bin"
	case noPad && plain:
		return charset + "_unicode_520_nopad_ci"
	case noPad:
		return charset + "_nopad_bin"
	case plain:
		return charset + "_unicode_520_ci"
	}
	return charset + "_bin"
}
