# Postfix asks this script about every message that arrives by SMTP; see its SMTPD_POLICY_README. For a local program,
# it adds a line that names the user, as sendmail(1) does. It also ends the open sessions of an account that was
# suspended, deleted or given a new password. An empty line ends a request. The shell reads byte by byte, so it gets
# only the lines that it needs.

check_login() {
  was=$state
  state=$(grep -m 1 -F -- " $login " "$sessions")
  if [ "${state##* }" = suspended ] || { [ "$session" = "$client $from" ] && [ "$state" != "$was" ]; }; then
    action='421 4.7.0 This login is no longer valid'
  fi
  session="$client $from"
}

# The unit of Postfix may hide /proc/net.
name_user() {
  [ -r /proc/self/net/tcp ] || return
  if [ "$looked_up" != "$instance" ]; then
    looked_up=$instance
    user=$(awk -v from="$(printf ':%04X' "$from")" -v to="$(printf ':%04X' "$to")" \
      '$4 == "01" && $2 ~ from "$" && $3 ~ to "$" { print $8; exit }' /proc/self/net/tcp /proc/self/net/tcp6)
  fi
  case $user:$to in
  "$postfix":*) ;; # an internal hop: the message names its sender already
  *:"$forward") action='REJECT This port is internal' ;;
  ?*:25 | ?*:465 | ?*:587 | ????*:*) action="PREPEND Received: by localhost (SMTP, from userid $user); $(date -R)" ;;
  :*) action='DEFER Cannot identify the local sender' ;;
  esac
}

grep --line-buffered -aE '^((client_address|client_port|server_port|sasl_username|instance)=|$)' | while read -r line; do
  value=${line#*=}
  case $line in
  client_address=*) client=$value ;;
  client_port=*) from=$value ;;
  server_port=*) to=$value ;;
  sasl_username=*) login=$value ;;
  instance=*) instance=$value ;;
  '')
    action=DUNNO
    if [ "$login" ]; then
      check_login
    elif is_local "$client"; then
      name_user
    fi
    printf 'action=%s\n\n' "$action"
    login= ;;
  esac
done
