package sqlvalues

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
)

// columnType is a type of MariaDB, with its extreme values and some random ones, as SQL.
type columnType struct {
	definition string
	values     []string
}

// awkwardText has whatever a dump or a client might take for something else.
var awkwardText = []string{`''`, `'NULL'`, `' '`, `'\\'`, `'a''b"c'`, `'\0\t\n\r\Z'`, `'\\n\\0'`, `';\n-- x\n'`, `'ü€'`, `'😀'`, `'0x41'`, `x'EDA080'`}

func randomBytes(random *rand.Rand, count int) string {
	var digits strings.Builder
	for range count {
		fmt.Fprintf(&digits, "%02x", random.IntN(256))
	}
	return "x'" + digits.String() + "'"
}

func everyByte() string {
	var digits strings.Builder
	for b := range 256 {
		fmt.Fprintf(&digits, "%02x", b)
	}
	return "x'" + digits.String() + "'"
}

// ordinaryTypes returns the types that mariadb-dump copies exactly.
func ordinaryTypes(random *rand.Rand) []columnType {
	doubles := []string{"1.7976931348623157e308", "-2.2250738585072014e-308", "5e-324", "0.1e0 + 0.2e0", fmt.Sprintf("%e", random.NormFloat64()) + " / 3"}
	bytes := []string{everyByte(), randomBytes(random, 40), `''`, `'NULL'`, "x'00'", "x'5c'"}
	list := []columnType{
		{"DECIMAL(65, 30)", []string{"1e99", "-1e99", "0.000000000000000000000000000001"}},
		{"DOUBLE", doubles},
		{"DOUBLE(12, 4)", []string{"1e99", "1 / 3"}},
		{"FLOAT(10, 6)", []string{"52.520008", "-179.999999"}},
		{"INT(5) ZEROFILL", []string{"7", "0"}},
		{"BIT(1)", []string{"0", "1"}},
		{"BIT(64)", []string{"~0", "x'0a095c00'", randomBytes(random, 8)}},
		{"DATE", []string{"'0000-00-00'", "'9999-12-31'", "'2020-02-31'", "'2020-00-00'"}},
		{"TIME(6)", []string{"'-838:59:59.999999'", "'838:59:59.999999'", "'-00:00:00.000001'"}},
		{"DATETIME(6)", []string{"'0000-00-00'", "'9999-12-31 23:59:59.999999'"}},
		{"TIMESTAMP(6) NULL", []string{"0", "FROM_UNIXTIME(1)", "FROM_UNIXTIME(2147483647.999999)"}},
		{"YEAR", []string{"0", "1901", "2155"}},
		{"CHAR(20) CHARSET utf8mb4", awkwardText},
		{"VARCHAR(20) CHARSET utf8mb3 COLLATE utf8mb3_bin", awkwardText},
		{"TINYTEXT CHARSET utf8mb4", awkwardText},
		{"TEXT CHARSET latin1", bytes},
		{"MEDIUMTEXT CHARSET utf8mb4", awkwardText},
		{"LONGTEXT COMPRESSED CHARSET utf8mb4", append(awkwardText, "REPEAT('ü', 300000)")},
		{"JSON", []string{`'{"a": "😀\\n\\"", "b": [1e400, null]}'`, `'null'`}},
		{"BINARY(9)", bytes}, {"VARBINARY(300)", bytes}, {"TINYBLOB", bytes}, {"BLOB", bytes}, {"MEDIUMBLOB", bytes}, {"LONGBLOB", bytes},
		{`ENUM('', '2', '1', 'a''b\\', 'NULL') CHARSET utf8mb4`, []string{"1", "2", "3", "4", "5"}},
		{"SET('a', 'b', 'ü') CHARSET utf8mb4", []string{"0", "5", "7"}},
		{"INET4", []string{"'0.0.0.0'", "'255.255.255.255'"}},
		{"INET6", []string{"'::'", "'::ffff:192.0.2.1'", "'2001:db8::1'"}},
		{"UUID", []string{"'00000000-0000-0000-0000-000000000000'", "'123e4567-e89b-12d3-a456-426655440000'"}},
		{"GEOMETRY", []string{"POINT(1 / 3e0, -1e300)", "ST_GeomFromText('POLYGON((0 0, 1 0, 1 1, 0 0))', 4326)"}},
		{"POINT", []string{"POINT(0.1e0, 0.2e0)"}},
		{"INT INVISIBLE", []string{"1"}},
	}
	for _, size := range []string{"TINYINT", "SMALLINT", "MEDIUMINT", "INT", "BIGINT"} {
		list = append(list, columnType{size, []string{"1e99", "-1e99", "0"}}, columnType{size + " UNSIGNED", []string{"1e99", "0"}})
	}
	return list
}

const characterSets = "big5 dec8 cp850 hp8 koi8r latin2 swe7 ascii ujis sjis hebrew tis620 euckr koi8u gb2312 greek cp1250 gbk latin5 " +
	"armscii8 ucs2 cp866 keybcs2 macce macroman cp852 latin7 cp1251 utf16 utf16le cp1256 cp1257 utf32 geostd8 cp932 eucjpms"

// delicateTypes returns the types of which mariadb-dump changes values or definitions.
func delicateTypes(random *rand.Rand) []columnType {
	floats := []string{"1234567", "1e99", "-1e99", "1e-45", "1.1", "16777217", "7.038531e-26"}
	for range 20 {
		finite := random.Uint32() &^ (1 << 23)
		floats = append(floats, fmt.Sprintf("%.17e", math.Float32frombits(finite)))
	}
	members := "'😀'"
	for i := range 63 {
		members += fmt.Sprintf(", 'm%d'", i)
	}
	list := []columnType{
		{"FLOAT DEFAULT 1234567", floats},
		{"FLOAT UNSIGNED", floats},
		{"ENUM('?', '😀', '😁', 'in no row 😂') CHARSET utf8mb4 COLLATE utf8mb4_bin DEFAULT '😁'", []string{"0", "1", "2", "3"}},
		{"ENUM('?', '😀') CHARSET utf16 COLLATE utf16_bin", []string{"1", "2"}},
		{"SET(" + members + ") CHARSET utf8mb4 DEFAULT '😀,m1'", []string{"1", "~0", "1 << 63"}},
		{"VARCHAR(9) CHARSET utf8mb4 DEFAULT 'a''😀'", awkwardText},
	}
	for name := range strings.FieldsSeq(characterSets) {
		values := []string{"'ü€ж日😀'", `''`}
		for _, bytes := range []string{everyByte(), randomBytes(random, 40), "x'815c8790'"} {
			values = append(values, "CONVERT("+bytes+" USING "+name+")")
		}
		list = append(list, columnType{"TEXT CHARSET " + name, values})
	}
	return list
}
