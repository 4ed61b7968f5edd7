package site

// Database is a database of a user, beside those that belong to one of its sites. Like those, it has an account of
// the same name.
type Database struct {
	Name     string `json:"name"`
	Password string `json:"password,omitempty"` // of that account, unless a DatabaseUser has its name

	// Collation is the default for new tables, such as utf8mb4_general_ci; "" for that of the server.
	Collation string `json:"collation,omitempty"`
}

// DatabaseUser is an account on the database server whose name and password the customer has chosen.
type DatabaseUser struct {
	Name string `json:"name"`
	Hash string `json:"hash"` // of mysql_native_password: * and 40 hex digits

	// Grants has the privileges on each database, by its name: "ALL", or a list such as "SELECT, INSERT".
	Grants map[string]string `json:"grants,omitempty"`
}
