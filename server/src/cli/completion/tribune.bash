# Completes the commands, flags, keys, services and nodes of tribune in bash.
_tribune() {
    local line=${COMP_LINE:0:COMP_POINT} words word kept
    # Backslashes join and escape words, as they do for the command.
    # shellcheck disable=SC2162
    read -a words <<< "$line"
    [[ $line == *[!\\]' ' ]] && words+=('')
    # Bash replaces only the text after an equals sign or a colon, which is $2.
    kept=${line%"$2"}
    kept=${kept##*[!\\] }
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        printf -v word %q "$word"
        COMPREPLY+=("${word#"$kept"}")
    done < <("$1" completion -suggest -- "${words[@]:1}" 2> /dev/null)
    if [[ ${COMPREPLY[0]-} == */ ]]; then compopt -o nospace 2> /dev/null; fi
}
complete -o default -F _tribune tribune
