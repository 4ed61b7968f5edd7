// Package sqlvalues generates databases with all of MariaDB's column types, their extreme values, character sets,
// engines and table options. It is the program
//
//	sqlvalues create|change|read ordinary|delicate SEED
//
// which prints the SQL that creates such a database, that changes its rows, or that prints everything in it exactly.
// An ordinary database is one that mariadb-dump copies by itself.
package sqlvalues

import (
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// table has no key, so that a replayed change has to find its row by all values.
type table struct {
	name    string
	options string
	columns []columnType
}

// tableKind is an engine with options, and the types that it cannot store.
type tableKind struct {
	options string
	lacks   []string
}

var ordinaryKinds = []tableKind{
	{options: "ENGINE=InnoDB"},
	{options: "ENGINE=InnoDB ROW_FORMAT=COMPRESSED KEY_BLOCK_SIZE=8 COMMENT='it''s ü'"},
	{options: "ENGINE=InnoDB PARTITION BY HASH (n) PARTITIONS 2", lacks: []string{"GEOMETRY", "POINT"}},
}

var delicateKinds = []tableKind{
	{options: "ENGINE=InnoDB"},
	{options: "ENGINE=InnoDB WITH SYSTEM VERSIONING"},
	{options: "ENGINE=MyISAM PACK_KEYS=1 CHECKSUM=1"},
	{options: "ENGINE=Aria TRANSACTIONAL=1"},
	{options: "ENGINE=MEMORY", lacks: []string{"TEXT", "BLOB", "JSON", "GEOMETRY", "POINT"}},
}

// others are the objects that every database has, by kind of database.
var others = map[string]string{
	"ordinary": "CREATE SEQUENCE counter; DO NEXTVAL(counter); CREATE TABLE other (n INT AUTO_INCREMENT PRIMARY KEY); INSERT INTO other VALUES (0), (5);",
	"delicate": `CREATE SEQUENCE counter; DO NEXTVAL(counter);
		CREATE TABLE other (n INT AUTO_INCREMENT PRIMARY KEY, f FLOAT, twice DOUBLE AS (f * 2) STORED, half DOUBLE AS (f / 2),
			since TIMESTAMP(6) AS ROW START, till TIMESTAMP(6) AS ROW END, PERIOD FOR SYSTEM_TIME (since, till)) WITH SYSTEM VERSIONING;
		INSERT INTO other (n, f) VALUES (0, 1234567), (5, 0.1); UPDATE other SET f = f + 1;
		CREATE TABLE Other (n INT NOT NULL) ENGINE=CSV; INSERT INTO Other VALUES (1);
		CREATE TRIGGER spoil BEFORE INSERT ON Other FOR EACH ROW SET NEW.n = 9; CREATE VIEW a_view AS SELECT n FROM Other;`,
}

// generate returns tables that have each type in each kind of table, in random groups.
func generate(random *rand.Rand, kind string) (tables []table) {
	types, kinds := ordinaryTypes(random), ordinaryKinds
	if kind == "delicate" {
		types, kinds = append(types, delicateTypes(random)...), delicateKinds
	}
	for _, k := range kinds {
		fitting := slices.DeleteFunc(slices.Clone(types), func(t columnType) bool {
			return slices.ContainsFunc(k.lacks, func(word string) bool { return strings.Contains(t.definition, word) })
		})
		random.Shuffle(len(fitting), func(i, j int) { fitting[i], fitting[j] = fitting[j], fitting[i] })
		for columns := range slices.Chunk(fitting, 45) {
			tables = append(tables, table{fmt.Sprint("t", len(tables)), k.options, columns})
		}
	}
	return tables
}

// create prints a table with each value of each column, NULL and the default.
func (t table) create(out io.Writer, random *rand.Rand) {
	definitions, names, rows := "n INT", "n", 0
	for i, c := range t.columns {
		definitions += fmt.Sprintf(", c%d %s", i, c.definition)
		names += fmt.Sprintf(", c%d", i)
		rows = max(rows, len(c.values)+2)
	}
	fmt.Fprintf(out, "CREATE TABLE %s (%s) %s;\n", t.name, definitions, t.options)
	shift := random.IntN(rows)
	for n := range rows {
		values := strconv.Itoa(n)
		for i, c := range t.columns {
			choices := slices.Concat(c.values, []string{"NULL", "DEFAULT"})
			values += ", " + choices[(n+i*shift)%rows%len(choices)]
		}
		fmt.Fprintf(out, "INSERT INTO %s (%s) VALUES (%s);\n", t.name, names, values)
	}
}

func (t table) change(out io.Writer) {
	fmt.Fprintf(out, "UPDATE %s SET n = n + 100 WHERE n < 100 AND n %% 2 = 0 ORDER BY n LIMIT 9; DELETE FROM %[1]s ORDER BY n LIMIT 1;\n", t.name)
}

// read prints the queries for a table. A row of defaults shows what SHOW CREATE TABLE would hide.
func (t table) read(out io.Writer) {
	values, defaults, from := "n", "0", t.name
	for i, c := range t.columns {
		exactly := "MD5(CAST(%s AS BINARY))"
		if strings.HasPrefix(c.definition, "FLOAT") {
			exactly = "%s + 0e0"
		}
		values += ", " + fmt.Sprintf(exactly, fmt.Sprint("c", i))
		defaults += ", " + fmt.Sprintf(exactly, fmt.Sprintf("DEFAULT(c%d)", i))
	}
	order := "n"
	if strings.Contains(t.options, "VERSIONING") {
		values, from, order = values+", row_start, row_end", from+" FOR SYSTEM_TIME ALL", "n, row_start"
	}
	fmt.Fprintf(out, "SHOW CREATE TABLE %s; SELECT %s FROM %s ORDER BY %s; SELECT %s FROM %[1]s LIMIT 1;\n", t.name, values, from, order, defaults)
}

// Main runs the program, and returns its exit code.
func Main(args []string, out, messages io.Writer) int {
	if len(args) != 3 || others[args[1]] == "" {
		fmt.Fprintln(messages, "usage: sqlvalues create|change|read ordinary|delicate SEED")
		return 2
	}
	verb, kind := args[0], args[1]
	seed, err := strconv.ParseUint(args[2], 10, 64)
	if err != nil {
		fmt.Fprintln(messages, "sqlvalues:", err)
		return 2
	}
	random := rand.New(rand.NewPCG(seed, 0))
	fmt.Fprintln(out, "SET NAMES utf8mb4, time_zone = '+05:45', sql_mode = 'ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO';")
	for _, t := range generate(random, kind) {
		switch verb {
		case "create":
			t.create(out, random)
		case "change":
			t.change(out)
		default:
			t.read(out)
		}
	}
	switch {
	case verb == "create":
		fmt.Fprintln(out, others[kind])
	case verb == "read" && kind == "ordinary":
		fmt.Fprintln(out, "SELECT * FROM other; SELECT next_not_cached_value FROM counter;")
	case verb == "read":
		fmt.Fprintln(out, "SELECT * FROM other FOR SYSTEM_TIME ALL ORDER BY n, since; SELECT * FROM a_view; SELECT next_not_cached_value FROM counter;")
	}
	return 0
}
