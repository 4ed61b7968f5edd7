# Completion for bash 4.3 and later. The tool itself knows what can stand at the cursor:
# lib/cli/completion.go describes the answer to "TOOL __complete WORD...".

_iwx() {
    local i word cur finished kind start label value width=0 line=${COMP_LINE:0:COMP_POINT}
    local -a words=() begins=() answer=() helps=()
    COMPREPLY=()

    # readline splits words at = and : too; put them together again.
    for ((i = 0; i <= COMP_CWORD; i++)); do
        word=${COMP_WORDS[i]}
        if ((i > 0)) && [[ $word && $line == "$word"* ]]; then
            words[-1]+=$word
        else
            line=${line#"${line%%[![:space:]]*}"}
            words+=("$word") begins+=("$i")
        fi
        line=${line#"$word"}
    done
    cur=${words[-1]}
    [[ $word == [=:] ]] && word=
    finished=${cur%"$word"} # readline keeps this part of the word

    words=("${words[@]//[\"\'\\]/}") # without quotes
    mapfile -t answer < <("${words[0]/#\~/$HOME}" __complete "${words[@]:1}" 2>/dev/null)
    read -r kind start label <<<"${answer[0]}"
    case $kind in
    values) answer=("${answer[@]:1}") ;;
    file | dir)
        compopt -o filenames 2>/dev/null
        mapfile -t answer < <(compgen -A "${kind/dir/directory}" -- "${cur:start}")
        ;;
    user | group) mapfile -t answer < <(compgen -A "$kind" -- "${cur:start}") ;;
    command) # is completed as if it stood alone
        if declare -F _command_offset >/dev/null; then
            _command_offset "${begins[start]}"
        elif ((start == ${#words[@]} - 1)); then
            mapfile -t COMPREPLY < <(compgen -c -- "$cur" | sort -u)
        else
            compopt -o filenames 2>/dev/null
            mapfile -t COMPREPLY < <(compgen -f -- "$cur")
        fi
        return
        ;;
    *) return ;;
    esac

    for line in "${answer[@]}"; do
        value=${cur:0:start}${line%%$'\t'*}
        [[ $kind == values && $value != "$cur"* ]] && continue
        value=${value#"$finished"}
        COMPREPLY+=("$value")
        [[ $line == *$'\t'* ]] && helps+=("${line#*$'\t'}") || helps+=('')
        ((${#value} > width)) && width=${#value}
    done
    # Descriptions are for the list that a second TAB shows, not for a word that is inserted.
    [[ $COMP_TYPE == 63 ]] && ((${#COMPREPLY[@]} > 1)) || return
    for i in "${!COMPREPLY[@]}"; do
        [[ ${helps[i]} ]] || continue
        printf -v value '%-*s  %s' "$width" "${COMPREPLY[i]}" "${helps[i]}"
        COMPREPLY[i]=${value:0:${COLUMNS:-80}-1}
    done
}

complete -F _iwx iwx-account iwx-backup iwx-cluster-setup iwx-database iwx-dns iwx-lb iwx-mail iwx-metrics iwx-node iwx-queue iwx-queued iwx-site iwx-standby
