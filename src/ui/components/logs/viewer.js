/** @type {(props: object) => null} */
export const LogViewer = () => null;
