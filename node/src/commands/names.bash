
# Completes the names of instances and members, which only the daemon knows.
_leasehold_with_names() {
    local word=${COMP_WORDS[COMP_CWORD]} list= options=() name nth
    case ${COMP_WORDS[COMP_CWORD - 2]}/${COMP_WORDS[COMP_CWORD - 1]} in
    */explain | */move | */unpin | */--instance | instance/set | instance/rm) list=instances ;;
    */drain | */undrain | */--to | member/promote | member/demote | member/remove | member/address) list=nodes ;;
    esac
    if [[ -z $list || $word == -* || ${COMP_WORDS[COMP_CWORD - 2]} == rs ]]; then
        _leasehold "$@"
        return
    fi
    for ((nth = 1; nth < COMP_CWORD - 1; nth++)); do
        case ${COMP_WORDS[nth]} in
        --data-dir | --connect | --certificate) options+=("${COMP_WORDS[@]:nth:2}") ;;
        esac
    done
    COMPREPLY=()
    while IFS= read -r name; do
        [[ $name == "$word"* ]] && printf -v name %q "$name" && COMPREPLY+=("$name")
    done < <("${COMP_WORDS[0]}" "${options[@]}" names $list 2>/dev/null)
}
complete -F _leasehold_with_names -o bashdefault -o default leasehold
