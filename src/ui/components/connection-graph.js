/** @type {(props: object) => null} */
export const ConnectionGraph = () => null;
