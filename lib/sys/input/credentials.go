package input

import (
	"path"
	"strings"
)

// Hidden replaces a secret in logs and histories.
const Hidden = "HIDDEN"

const secretName = `[\w-]*(?:pass|pwd|secret|token|api.?key|access.?key|auth|credential)[\w-]*`

var (
	urlLogin   = Pattern(`(://)[^\s]*@`)
	urlQuery   = Pattern(`(://[^\s?]*\?)\S+`)
	secretFlag = Pattern(`(?i)^-` + secretName + `$`)

	// secretTail matches up to the end of a word, since only a shell knows where the secret in a script ends.
	secretTail = Pattern(`(?is)(` + secretName + `(?:=|"?: |":)|\s-` + secretName + `\s|identified (?:by|via|with)\s|` +
		`(?:mysql|mariadb|sshpass).*?\s-p|curl.*?\s(?:-u|--user)).+`)
)

// HideCredentials hides what looks like a credential in the commands and URLs that users pass to a verb.
func HideCredentials(words []string) (public []string) {
	flag, previous := "", "" // flag is how the program in the words takes a password.
	for _, word := range words {
		shown := word
		switch program := path.Base(word); {
		case flag != "" && previous == flag, flag == "-u" && previous == "--user",
			strings.HasPrefix(previous, "-") && !strings.HasPrefix(word, "-") && secretFlag().MatchString(previous):
			shown = Hidden
		case flag != "" && strings.HasPrefix(word, flag) && word != flag:
			shown = flag + Hidden
		case strings.ContainsAny(word, "=: \t\n"): // Most commands need none of the patterns compiled.
			shown = urlLogin().ReplaceAllString(shown, "${1}"+Hidden+"@")
			shown = urlQuery().ReplaceAllString(shown, "${1}"+Hidden)
			shown = secretTail().ReplaceAllString(shown, "${1}"+Hidden)
		case strings.HasPrefix(program, "mysql"), strings.HasPrefix(program, "mariadb"), program == "sshpass":
			flag = "-p"
		case program == "curl":
			flag = "-u"
		}
		public, previous = append(public, shown), word
	}
	return public
}
